package metricmeta

import (
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestRecordsDisplaceNoMetadataAndExpire(t *testing.T) {
	now := time.Now()
	dir := t.TempDir()
	open := func() *Catalog {
		c, err := Open(dir, func() time.Time { return now }, slog.New(slog.DiscardHandler))
		require.NoError(t, err)
		return c
	}
	c := open()
	own := []Metadata{{Family: "up", Type: "gauge"}}
	require.NoError(t, c.Write(own))
	now = now.Add(time.Minute)
	var records []Metadata
	for i := range maxDescriptions + 1 {
		records = append(records, Metadata{Family: fmt.Sprint("\x00w\x00a\x00t\x00m", i), Type: "unknown"})
	}
	require.NoError(t, c.Write(records))
	require.Len(t, open().List(), len(records)+1)
	now = now.Add(recordExpiry)
	require.Equal(t, own, c.List())
	require.Equal(t, own, open().List())
}

func TestAFullCatalogDropsRecordsBeforeTheTenantsOwnMetadata(t *testing.T) {
	for name, c := range map[string]struct {
		kind, help    string
		tokens, names int
	}{
		"many senders describe the same metrics": {"d", strings.Repeat("h", 80), 40, 2000},
		"a sender writes many metric names":      {"w", "", 1, 100_000},
	} {
		t.Run(name, func(t *testing.T) {
			now := time.Now()
			catalog, err := Open(t.TempDir(), func() time.Time { return now }, slog.New(slog.DiscardHandler))
			require.NoError(t, err)
			own := Metadata{Family: "orders_total", Type: "counter", Help: "Orders."}
			require.NoError(t, catalog.Write([]Metadata{own}))
			for token := range c.tokens {
				now = now.Add(time.Minute)
				records := []Metadata{own} // its sender keeps sending it
				for i := range c.names {
					family := fmt.Sprintf("\x00%s\x00shared\x00%012d\x00node_network_receive_%d", c.kind, token, i)
					records = append(records, Metadata{Family: family, Type: "unknown", Help: c.help})
				}
				require.NoError(t, catalog.Write(records))
				require.True(t, slices.Contains(catalog.List(), own), "after the records of %d tokens", token+1)
			}
		})
	}
}

func TestOnlyTheTenantsOwnMetadataDisplacesItsMetadata(t *testing.T) {
	c, err := Open(t.TempDir(), time.Now, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	entries := func(prefix string, bytes int) []Metadata {
		const entryBytes = 2048
		all := make([]Metadata, bytes/entryBytes)
		for i := range all {
			all[i].Family = fmt.Sprint(prefix, i)
			all[i].Help = strings.Repeat("h", entryBytes-all[i].cost())
		}
		return all
	}
	own := entries("a", maxCatalogBytes*15/16)
	require.NoError(t, c.Write(own))
	require.NoError(t, c.Write(entries("\x00d\x00a\x00t\x00m", maxCatalogBytes/8)))
	require.Equal(t, len(own), c.count)
	require.LessOrEqual(t, c.bytes, maxCatalogBytes)
	require.NoError(t, c.Write(entries("b", maxCatalogBytes/8)))
	require.Equal(t, maxCatalogBytes*7/8, c.bytes)
}
