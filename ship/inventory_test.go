package ship

import (
	"context"
	"os"
	"path/filepath"
	"sync"
	"testing"

	"github.com/oklog/ulid/v2"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ship/catalogue"
)

var listingHeader = catalogue.Header{Labels: catalogue.Labels{Tenant: "tenant_id", Replica: "receive_replica"}}

// Blocks are attributed to the tenant in their labels, regardless of who uploaded them, and each
// meta.json is read once.
func TestInventoryCountsTheBlocksOfEachTenant(t *testing.T) {
	b := newBed(t, "a", "b")
	first, second := b.upload(t, 0, 0, 1), b.upload(t, 1, 0, 50)
	compacted := b.put(t, "a", "")
	damaged, running := b.put(t, "a", "n1"), b.put(t, "a", "n1")
	must(t, os.WriteFile(filepath.Join(b.root, damaged.String(), metaName), []byte(`{"ulid":`), 0o600))
	must(t, os.Remove(filepath.Join(b.root, running.String(), metaName)))
	must(t, os.WriteFile(filepath.Join(b.root, running.String(), indexName), []byte("x"), 0o600))

	n := &Inventory{Bucket: b.bucket, Header: listingHeader}
	count := func() {
		t.Helper()
		must(t, n.List(t.Context()))
		must(t, n.Count(t.Context()))
	}
	want := func(tenant string, bytes int64) {
		t.Helper()
		require.NotNil(t, n.Bytes(tenant))
		require.Equal(t, bytes, *n.Bytes(tenant), tenant)
	}
	require.Nil(t, n.Bytes("a"))
	must(t, n.List(t.Context()))
	interrupted, stop := context.WithCancel(t.Context())
	stop()
	require.ErrorIs(t, n.Count(interrupted), context.Canceled)
	require.Nil(t, n.Bytes("a"), "half a count is none")

	count()
	want("a", folderSize(t, filepath.Join(b.root, first.String()))+folderSize(t, filepath.Join(b.root, compacted.String())))
	want("b", folderSize(t, filepath.Join(b.root, second.String())))
	want("c", 0)

	var mu sync.Mutex
	reads := []string{}
	b.bucket.refuse = func(op, name string) error {
		mu.Lock()
		defer mu.Unlock()
		reads = append(reads, op+" "+name)
		return nil
	}
	must(t, os.RemoveAll(filepath.Join(b.root, first.String())))
	count()
	want("a", folderSize(t, filepath.Join(b.root, compacted.String())))
	require.ElementsMatch(t, []string{"get " + running.String() + "/" + metaName, "get " + damaged.String() + "/" + metaName}, reads, "only unreadable blocks are read again")
	require.Equal(t, []ulid.ULID{damaged}, n.Catalogue().Damaged)
	b.bucket.refuse = nil

	n.Header.Labels.Tenant = "team"
	count()
	want("a", 0)
	n.Clear()
	require.Nil(t, n.Bytes("a"))
}

func folderSize(t *testing.T, dir string) (bytes int64) {
	t.Helper()
	must(t, filepath.Walk(dir, func(_ string, info os.FileInfo, err error) error {
		if err == nil && !info.IsDir() {
			bytes += info.Size()
		}
		return err
	}))
	return bytes
}
