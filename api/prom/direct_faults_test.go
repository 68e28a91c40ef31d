package prom

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"

	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
	"github.com/muster-metrics/muster/ship/bucket"
)

// hookedBucket calls a function before each download.
type hookedBucket struct {
	objstore.Bucket
	before func(ctx context.Context, name string) error
}

func (b hookedBucket) Get(ctx context.Context, name string) (io.ReadCloser, error) {
	if err := b.before(ctx, name); err != nil {
		return nil, err
	}
	return b.Bucket.Get(ctx, name)
}

func (b hookedBucket) GetRange(ctx context.Context, name string, off, length int64) (io.ReadCloser, error) {
	if err := b.before(ctx, name); err != nil {
		return nil, err
	}
	return b.Bucket.GetRange(ctx, name, off, length)
}

func TestARestoredChunkFileIsFetchedAgain(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		own, other := blockOf("a", "n1", seriesAt("", 40*oneDay)), blockOf("b", "n1", seriesAt("", 30*oneDay))
		k := newTestBucket(t).uploadFiles(own, other).list()
		wrong, err := bucket.Read(t.Context(), k.Bucket, other.ID.String()+"/chunks/000001")
		require.NoError(t, err)
		require.NoError(t, k.Bucket.Upload(t.Context(), own.ID.String()+"/chunks/000001", bytes.NewReader(wrong)))
		b := k.readers(3, k.Bucket, 1<<30)
		b.AddTenant("a")
		require.Contains(t, b.members[0].query("a", countAll).requireIncomplete(t), own.ID.String()+" is damaged")
		k.uploadFiles(own)
		requireValue(t, b.members[0], "a", countAll, 1)
	})
}

func TestAnOversizedReadDoesNotBlockAnotherTenant(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		var many []apitest.BlockSeries
		for i := range 300 {
			many = append(many, seriesAt(fmt.Sprintf("id %01000d", i), 20*oneDay))
		}
		slow := blockOf("slow", "n1", seriesAt("", 20*oneDay))
		k := newTestBucket(t).uploadFiles(slow, blockOf("large", "n1", many...), blockOf("a", "n1", seriesAt("", 20*oneDay))).list()
		b := k.readers(3, hookedBucket{k.Bucket, func(_ context.Context, name string) error {
			if strings.HasPrefix(name, slow.ID.String()) {
				time.Sleep(30 * time.Second)
			}
			return nil
		}}, 256<<10)
		for _, tenant := range []string{"a", "slow", "large"} {
			b.AddTenant(tenant)
		}
		m := b.members[0]
		var others sync.WaitGroup
		defer others.Wait()
		for _, tenant := range []string{"slow", "large"} {
			requireValue(t, m, "a", countAll, 1)
			others.Go(func() { m.query(tenant, countAll) })
			time.Sleep(time.Second)
		}
		m.query("a", countAll, "timeout", "20s").requireComplete(t) // all of its pages are in the cache
	})
}

func TestAFullCacheDoesNotFailAQueryOfBlocksThatTheMembersHave(t *testing.T) {
	for name, cacheBytes := range map[string]int64{"failing bucket": 1 << 30, "full cache": 1000} {
		t.Run(name, func(t *testing.T) {
			testkit.Bubble(t, func(t *testing.T) {
				young := blockOf("a", ownCluster, seriesAt("", 20*oneDay))
				young.ID = idOfAge(time.Minute)
				k := newTestBucket(t).uploadFiles(young)
				b := k.readers(3, &faultyBucket{Bucket: k.Bucket, fault: func(context.Context) error { return errors.New("access denied") }}, cacheBytes)
				key := b.AddTenant("a")
				k.record(key, young)
				b.write(key, young.Series[0].Labels, sample{ms(20 * oneDay), 1})
				requireValue(t, b.members[0], "a", countAll, 1)
			})
		})
	}
}

func TestAMissingObjectDoesNotReloadTheCatalogueForEachQuery(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		block := blockOf("a", "n1", seriesAt("", 40*oneDay))
		k := newTestBucket(t).uploadFiles(block).list()
		b := k.readers(3, k.Bucket, 1<<30)
		b.AddTenant("a")
		require.NoError(t, k.Bucket.Delete(t.Context(), block.ID.String()+"/index"))
		var downloads atomic.Int64
		k.Bucket = hookedBucket{k.Bucket, func(context.Context, string) error {
			downloads.Add(1)
			return nil
		}}
		for range 10 {
			b.members[0].query("a", countAll).requireIncomplete(t)
		}
		require.LessOrEqual(t, downloads.Load(), int64(2))
	})
}
