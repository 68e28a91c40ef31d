package metricmeta

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

type clock struct{ at time.Time }

func newClock() *clock                   { return &clock{time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)} }
func (c *clock) advance(d time.Duration) { c.at = c.at.Add(d) }

func open(t testing.TB, dir string, wall *clock) *Catalog {
	t.Helper()
	c, err := Open(dir, func() time.Time { return wall.at }, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	return c
}

func family(i int) Metadata {
	return Metadata{Family: fmt.Sprintf("family_%05d", i), Type: "counter", Help: "What it counts.", Unit: "bytes"}
}

func keep(t testing.TB, c *Catalog, all ...Metadata) {
	t.Helper()
	require.NoError(t, c.Write(all))
}

func expectKnown(t testing.TB, c *Catalog, want ...Metadata) {
	t.Helper()
	require.Equal(t, want, c.List())
}

func TestADamagedMetadataLogIsRepairedByTheNextWrite(t *testing.T) {
	for name, damage := range map[string]func([]byte) []byte{
		"cut":     func(b []byte) []byte { return b[:len(b)-3] },
		"garbage": func(b []byte) []byte { return append(b, 0xff, 0xff, 0xff, 0x7f, 1, 2, 3) },
		"flipped": func(b []byte) []byte { b[len(b)-1] ^= 1; return b },
		"headed":  func([]byte) []byte { return []byte("something else\nand more of it") },
		"empty":   func([]byte) []byte { return nil },
	} {
		t.Run(name, func(t *testing.T) {
			dir, wall := t.TempDir(), newClock()
			c := open(t, dir, wall)
			keep(t, c, family(1))
			keep(t, c, family(2))
			require.NoError(t, c.Sync())
			b, err := os.ReadFile(filepath.Join(dir, catalogName))
			require.NoError(t, err)
			require.NoError(t, os.WriteFile(filepath.Join(dir, catalogName), damage(b), 0o600))
			c = open(t, dir, wall)
			before := c.List()
			if len(before) > 2 || len(before) == 2 && name != "garbage" {
				t.Fatalf("known after the damage: %v", before)
			}
			keep(t, c, family(2), family(3))
			require.NoError(t, c.Sync())
			c = open(t, dir, wall)
			got := c.List()
			if !slices.Contains(got, family(2)) || !slices.Contains(got, family(3)) || len(got) < len(before) {
				t.Fatalf("known after the repair: %v", got)
			}
		})
	}
}

// A failed write of the metadata file returns an error, and the next write persists the metadata.
func TestMetadataThatCouldNotBeWrittenIsWrittenLater(t *testing.T) {
	dir, wall := t.TempDir(), newClock()
	c := open(t, dir, wall)
	keep(t, c, family(1))
	path := filepath.Join(dir, catalogName)
	// Make both appending and rewriting fail by putting directories at the file's paths.
	require.NoError(t, errors.Join(os.Rename(path, path+".aside"), os.Mkdir(path, 0o700), os.Mkdir(path+".tmp", 0o700)))
	for range 2 {
		if err := c.Write([]Metadata{family(2)}); err == nil {
			t.Fatal("metadata that was not written is called kept")
		}
	}
	require.NoError(t, errors.Join(os.Remove(path), os.Remove(path+".tmp")))
	keep(t, c, family(2))
	require.NoError(t, c.Sync())
	c = open(t, dir, wall)
	expectKnown(t, c, family(1), family(2))
}

func TestTheOldestMetadataIsRemovedFirst(t *testing.T) {
	dir, wall := t.TempDir(), newClock()
	c := open(t, dir, wall)
	put := func(from, to int) {
		var all []Metadata
		for i := from; i < to; i++ {
			all = append(all, family(i))
		}
		keep(t, c, all...)
	}
	put(0, 1000)
	wall.advance(time.Hour)
	put(1000, maxDescriptions)
	wall.advance(refreshAfter)
	put(0, 500) // resend these families so that they count as recently used
	put(maxDescriptions, maxDescriptions+1)
	got := c.List()
	if len(got) > maxDescriptions || len(got) < maxDescriptions*7/8 {
		t.Fatalf("%d are known", len(got))
	}
	for _, m := range []Metadata{family(0), family(499), family(maxDescriptions)} {
		if !slices.Contains(got, m) {
			t.Fatalf("%s is gone", m.Family)
		}
	}
	if slices.Contains(got, family(700)) {
		t.Fatal("the oldest is there")
	}
	require.NoError(t, c.Sync())
	c = open(t, dir, wall)
	if now := c.List(); len(now) > maxDescriptions || !slices.Contains(now, family(499)) {
		t.Fatalf("%d are known after a restart", len(now))
	}
}

func TestAnOutdatedDescriptionIsReplaced(t *testing.T) {
	wall := newClock()
	c := open(t, t.TempDir(), wall)
	old, now := family(1), family(1)
	now.Help = "Better words."
	keep(t, c, old)
	wall.advance(time.Hour)
	keep(t, c, now)
	if got := c.List(); len(got) != 2 {
		t.Fatalf("two senders' descriptions: %v", got)
	}
	wall.advance(variantExpiry)
	keep(t, c, now)
	expectKnown(t, c, now)
	for i := range 3 * maxVariants { // simulate a sender that changes the help text in every request
		one := family(1)
		one.Help = strings.Repeat("x", i+1)
		wall.advance(time.Minute)
		keep(t, c, one)
	}
	if got := c.List(); len(got) > maxVariants {
		t.Fatalf("%d descriptions of one family", len(got))
	}
}

func TestTheMetadataLogIsReplacedWhenMostOfItIsOutdated(t *testing.T) {
	dir, wall := t.TempDir(), newClock()
	c := open(t, dir, wall)
	var all []Metadata
	for i := range 300 {
		all = append(all, family(i))
	}
	for range 40 {
		wall.advance(refreshAfter)
		keep(t, c, all...)
	}
	content := 0
	for _, m := range all {
		content += m.cost()
	}
	info, err := os.Stat(filepath.Join(dir, catalogName))
	require.NoError(t, err)
	if size := info.Size(); size > int64(max(smallCatalog, maxCatalogRatio*content)) {
		t.Fatalf("the log has %d bytes, its content %d", size, content)
	}
	require.NoError(t, c.Sync())
	c = open(t, dir, wall)
	expectKnown(t, c, all...)
}

func FuzzCatalogRecord(f *testing.F) {
	f.Add(appendDescription(nil, description{family(1), 7}))
	f.Fuzz(func(t *testing.T, b []byte) {
		d, rest, ok := decodeDescription(b)
		if !ok {
			return
		}
		again, _, ok := decodeDescription(appendDescription(nil, d))
		if !ok || again != d || len(rest) >= len(b) {
			t.Fatalf("%v became %v", d, again)
		}
	})
}
