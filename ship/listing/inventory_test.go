package listing_test

import (
	"context"
	"os"
	"path/filepath"
	"sync"
	"testing"

	"github.com/oklog/ulid/v2"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/ship/listing"
	"github.com/muster-metrics/muster/ship/shiptest"
)

// Blocks are attributed to the tenant in their labels, regardless of who uploaded them, and each
// meta.json is read once.
func TestInventoryCountsTheBlocksOfEachTenant(t *testing.T) {
	b := shiptest.NewBed(t, "a", "b")
	first, second := b.Upload(t, 0, 0, 1), b.Upload(t, 1, 0, 50)
	compacted := b.Put(t, "a", "")
	damaged, running := b.Put(t, "a", "n1"), b.Put(t, "a", "n1")
	shiptest.Must(t, os.WriteFile(filepath.Join(b.Root, damaged.String(), layout.MetaName), []byte(`{"ulid":`), 0o600))
	shiptest.Must(t, os.Remove(filepath.Join(b.Root, running.String(), layout.MetaName)))
	shiptest.Must(t, os.WriteFile(filepath.Join(b.Root, running.String(), layout.IndexName), []byte("x"), 0o600))

	n := &listing.Inventory{Bucket: b.Bucket, Header: shiptest.ListingHeader}
	count := func() {
		t.Helper()
		shiptest.Must(t, n.List(t.Context()))
		shiptest.Must(t, n.Count(t.Context()))
	}
	want := func(tenant string, bytes int64) {
		t.Helper()
		require.NotNil(t, n.Bytes(tenant))
		require.Equal(t, bytes, *n.Bytes(tenant), tenant)
	}
	require.Nil(t, n.Bytes("a"))
	shiptest.Must(t, n.List(t.Context()))
	interrupted, stop := context.WithCancel(t.Context())
	stop()
	require.ErrorIs(t, n.Count(interrupted), context.Canceled)
	require.Nil(t, n.Bytes("a"), "half a count is none")

	count()
	want("a", folderSize(t, filepath.Join(b.Root, first.String()))+folderSize(t, filepath.Join(b.Root, compacted.String())))
	want("b", folderSize(t, filepath.Join(b.Root, second.String())))
	want("c", 0)

	var mu sync.Mutex
	reads := []string{}
	b.Bucket.Refuse = func(op, name string) error {
		mu.Lock()
		defer mu.Unlock()
		reads = append(reads, op+" "+name)
		return nil
	}
	shiptest.Must(t, os.RemoveAll(filepath.Join(b.Root, first.String())))
	count()
	want("a", folderSize(t, filepath.Join(b.Root, compacted.String())))
	require.ElementsMatch(t, []string{"get " + running.String() + "/" + layout.MetaName, "get " + damaged.String() + "/" + layout.MetaName}, reads, "only unreadable blocks are read again")
	require.Equal(t, []ulid.ULID{damaged}, n.Catalogue().Damaged)
	b.Bucket.Refuse = nil

	n.Header.Labels.Tenant = "team"
	count()
	want("a", 0)
	n.Clear()
	require.Nil(t, n.Bytes("a"))
}

func folderSize(t *testing.T, dir string) (bytes int64) {
	t.Helper()
	shiptest.Must(t, filepath.Walk(dir, func(_ string, info os.FileInfo, err error) error {
		if err == nil && !info.IsDir() {
			bytes += info.Size()
		}
		return err
	}))
	return bytes
}
