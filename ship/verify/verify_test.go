package verify

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"

	"github.com/muster-metrics/muster/ship/bucket"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/ship/shiptest"
	"github.com/muster-metrics/muster/tsdb/blockdir"
)

var names = catalogue.Labels{Tenant: "tenant_id"}

const firstChunks = "chunks/000001"

// bed is a bucket in a directory. It calls beforeGet before each download.
type bed struct {
	objstore.Bucket
	t         *testing.T
	root      string
	listedMs  int64
	beforeGet func(ctx context.Context, name string) error
}

func newBed(t *testing.T) *bed {
	root := t.TempDir()
	opened, err := bucket.Open(fmt.Appendf(nil, "{type: FILESYSTEM, config: {directory: %q}}", root), nil, nil)
	require.NoError(t, err)
	return &bed{Bucket: opened, t: t, root: root}
}

func (b *bed) Get(ctx context.Context, name string) (io.ReadCloser, error) {
	if b.beforeGet != nil {
		if err := b.beforeGet(ctx, name); err != nil {
			return nil, err
		}
	}
	return b.Bucket.Get(ctx, name)
}

func (b *bed) path(id ulid.ULID, name string) string { return filepath.Join(b.root, id.String(), name) }

func (b *bed) write(id ulid.ULID, name string, data []byte) {
	require.NoError(b.t, os.MkdirAll(b.path(id, ""), 0o700))
	require.NoError(b.t, os.WriteFile(b.path(id, name), data, 0o600))
}

func (b *bed) remove(id ulid.ULID, name string) { require.NoError(b.t, os.RemoveAll(b.path(id, name))) }

func (b *bed) corrupt(id ulid.ULID, name string) {
	data, err := os.ReadFile(b.path(id, name))
	require.NoError(b.t, err)
	data[len(data)-2] ^= 0xff
	b.write(id, name, data)
}

func (b *bed) add(tenant string, sources ...ulid.ULID) ulid.ULID {
	id := shiptest.WriteBlock(b.t, b.root, 0, 3)
	local, err := blockdir.Read(b.path(id, ""), id)
	require.NoError(b.t, err)
	m, err := layout.MetaOf(local, id, shiptest.ExternalLabels(tenant), time.Now())
	require.NoError(b.t, err)
	m.Compaction.Sources = append(m.Compaction.Sources, sources...)
	text, err := m.Encode()
	require.NoError(b.t, err)
	b.write(id, layout.MetaName, text)
	return id
}

func (b *bed) entry(id ulid.ULID) catalogue.Block {
	m, err := catalogue.ReadMeta(b.t.Context(), b.Bucket, id, names)
	require.NoError(b.t, err)
	return m.Block
}

func (b *bed) publish(losses map[string][]catalogue.Loss, blocks ...catalogue.Block) {
	b.listedMs++
	cache := catalogue.Cache{Bucket: b.Bucket, Path: filepath.Join(b.t.TempDir(), "catalogue"), Cluster: func() string { return "c" }, Now: time.Now, Log: slog.New(slog.DiscardHandler)}
	header := catalogue.Header{Cluster: "c", Labels: names, ListedMs: b.listedMs, Losses: losses}
	require.NoError(b.t, cache.Publish(b.t.Context(), catalogue.New(header, blocks)))
}

func (b *bed) run(tenant string) (Report, error) {
	dir := b.t.TempDir()
	requireEmpty := func(int, int, Result) {
		left, err := os.ReadDir(dir)
		require.NoError(b.t, err)
		require.Empty(b.t, left)
	}
	timed := bucket.NewTimed(b, func(context.Context, error) {})
	timed.Guard = func(_ context.Context, name string, _ bool) error {
		b.t.Errorf("the run changes %s", name)
		return nil
	}
	return Run(b.t.Context(), Config{Bucket: timed, Dir: dir, Tenant: tenant, Labels: names, Progress: requireEmpty})
}

func (b *bed) onFirstGet(name string, f func()) {
	b.beforeGet = func(_ context.Context, got string) error {
		if strings.HasSuffix(got, name) {
			b.beforeGet = nil
			f()
		}
		return nil
	}
}

func TestEachFaultIsNamedAndTheOtherBlocksAreRead(t *testing.T) {
	for name, c := range map[string]struct {
		want  State
		spoil func(*bed, ulid.ULID)
	}{
		"chunk":        {Damaged, func(b *bed, id ulid.ULID) { b.corrupt(id, firstChunks) }},
		"index":        {Damaged, func(b *bed, id ulid.ULID) { b.corrupt(id, layout.IndexName) }},
		"meta.json":    {Damaged, func(b *bed, id ulid.ULID) { b.corrupt(id, layout.MetaName) }},
		"short chunks": {Incomplete, func(b *bed, id ulid.ULID) { b.write(id, firstChunks, []byte("x")) }},
		"no index":     {Incomplete, func(b *bed, id ulid.ULID) { b.remove(id, layout.IndexName) }},
		"no meta.json": {Incomplete, func(b *bed, id ulid.ULID) { b.remove(id, layout.MetaName) }},
		"no block":     {Missing, func(b *bed, id ulid.ULID) { b.remove(id, "") }},
		"reported loss": {Missing, func(b *bed, id ulid.ULID) {
			b.publish(map[string][]catalogue.Loss{"a": {{Block: b.entry(id)}}})
			b.remove(id, "")
		}},
		"unfounded mark": {Damaged, func(b *bed, id ulid.ULID) {
			orphan := b.entry(id)
			orphan.Marked = true
			orphan.Orphaned = true
			orphan.Mark.ModifiedMs = 1
			b.publish(nil, orphan)
			b.write(id, layout.DeletionMark, nil)
			b.corrupt(id, firstChunks)
		}},
		"denied": {Unreadable, func(b *bed, id ulid.ULID) {
			b.beforeGet = func(_ context.Context, name string) error {
				if name == id.String()+"/index" {
					return fs.ErrPermission
				}
				return nil
			}
		}},
	} {
		t.Run(name, func(t *testing.T) {
			b := newBed(t)
			bad := b.add("a")
			b.publish(nil, b.entry(bad), b.entry(b.add("b")))
			c.spoil(b, bad)
			got, err := b.run("")
			require.NoError(t, err)
			require.Len(t, got.Faults, 1)
			require.Equal(t, Result{bad, "a", 0, 2 * shiptest.Hour, c.want, got.Faults[0].Detail}, got.Faults[0])
			require.Equal(t, 1, got.Blocks)

			got, err = b.run("b")
			require.NoError(t, err)
			require.Empty(t, got.Faults)
			require.EqualValues(t, 3*shiptest.Samples, got.Samples)
		})
	}
}

func TestTheChangesOfARunningClusterAreNoFaults(t *testing.T) {
	for name, change := range map[string]func(*bed, ulid.ULID){
		"upload": func(b *bed, _ ulid.ULID) { b.write(ulid.Make(), layout.IndexName, nil) },
		"half deleted": func(b *bed, id ulid.ULID) {
			b.write(id, layout.DeletionMark, nil)
			b.remove(id, layout.MetaName)
		},
		"marked during the download": func(b *bed, id ulid.ULID) {
			b.onFirstGet(id.String()+"/index", func() {
				b.write(id, layout.DeletionMark, nil)
				b.remove(id, layout.IndexName)
			})
		},
		"deleted during the download": func(b *bed, id ulid.ULID) {
			b.onFirstGet(id.String()+"/index", func() {
				b.publish(nil)
				b.remove(id, "")
			})
		},
		"compacted since the listing": func(b *bed, id ulid.ULID) {
			b.add("a", id)
			b.remove(id, "")
		},
	} {
		t.Run(name, func(t *testing.T) {
			b := newBed(t)
			id := b.add("a")
			b.publish(nil, b.entry(id), b.entry(b.add("a")))
			change(b, id)
			got, err := b.run("")
			require.NoError(t, err)
			require.Empty(t, got.Faults)
			require.Positive(t, got.Blocks)
		})
	}
}

func TestWithoutACatalogueOnlyAnOldBlockNeedsAMetaFile(t *testing.T) {
	b := newBed(t)
	old := ulid.MustNewDefault(time.Now().Add(-2 * layout.MaxUploadAge))
	b.write(old, layout.IndexName, nil)
	b.write(ulid.Make(), layout.IndexName, nil)
	got, err := b.run("")
	require.NoError(t, err)
	require.Equal(t, []Result{{ID: old, State: Incomplete, Detail: "meta.json does not exist"}}, got.Faults)
	require.Equal(t, 1, got.Uploading)
}

func TestAFailingBucketIsAnErrorAndNoDamage(t *testing.T) {
	reset := errors.New("connection reset")
	for _, file := range []string{".json.gz", layout.MetaName, layout.IndexName, firstChunks} {
		for _, want := range []error{reset, bucket.ErrTimeout} {
			b := newBed(t)
			b.publish(nil, b.entry(b.add("a")))
			b.beforeGet = func(ctx context.Context, name string) error {
				if !strings.HasSuffix(name, file) {
					return nil
				}
				if errors.Is(want, reset) {
					return reset
				}
				<-ctx.Done()
				return ctx.Err()
			}
			synctest.Test(t, func(t *testing.T) {
				b.t = t
				got, err := b.run("")
				require.ErrorIs(t, err, want, file)
				require.Empty(t, got.Faults)
			})
		}
	}
}
