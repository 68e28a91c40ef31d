package listing_test

import (
	"os"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/ship/shiptest"
	"github.com/muster-metrics/muster/ship/shiptest/jobtest"
	"github.com/muster-metrics/muster/tsdb/durable"
)

func TestASweepDeletesOnlyThisClustersBlocksAfterTheDelay(t *testing.T) {
	block := shiptest.SecretBlock(t, false)
	for name, c := range map[string]struct {
		// mark is the cluster in the deletion mark. Without a mark, the block has no meta.json.
		mark string
		// young is a file that is 47 instead of 49 hours old, or "cluster" for that age by the cluster's clock.
		young                               string
		foreign, catalogued, noTime, isGone bool
	}{
		"marked":                              {mark: "c", isGone: true},
		"young mark by the cluster's clock":   {mark: "c", young: "cluster"},
		"young mark by the bucket's clock":    {mark: "c", young: layout.DeletionMark},
		"no cluster time":                     {mark: "c", noTime: true},
		"own block with a foreign mark":       {mark: "other", isGone: true},
		"foreign block with an own mark":      {mark: "c", foreign: true, isGone: true},
		"foreign block with a foreign mark":   {mark: "other", foreign: true},
		"unfinished upload":                   {isGone: true},
		"young upload by the cluster's clock": {young: "cluster"},
		"upload with a young file":            {young: layout.IndexName},
		"foreign upload":                      {foreign: true},
		"block that has lost its meta.json":   {catalogued: true},
	} {
		t.Run(name, func(t *testing.T) {
			b := jobtest.NewEraseBed(t)
			uploader, n := b, b.List()
			if c.foreign {
				uploader.Uploads = &layout.Uploads{Bucket: b.Bucket, Store: "s", Cluster: func() string { return "other" }}
			}
			id, files := uploader.Put(block), []string{layout.IndexName, "chunks/000001"}
			if c.catalogued {
				n = b.List()
			}
			if c.mark == "" {
				require.NoError(t, os.Remove(b.PathOf(id, layout.MetaName)))
			} else {
				require.NoError(t, durable.WriteJSON(b.PathOf(id, layout.DeletionMark), layout.DeletionMarkFile{ID: id, Version: 1, Details: "manual", DeletionTime: time.Now().Unix(), Cluster: c.mark}))
				files = append(files, layout.MetaName, layout.DeletionMark)
			}
			age := func(of string) time.Duration {
				if of == c.young {
					return 47 * time.Hour
				}
				return 49 * time.Hour
			}
			s := jobtest.SweeperOf(n)
			s.Delay = 48 * time.Hour
			s.Now = func() time.Time { return time.Now().Add(age("cluster")) }
			if c.noTime {
				s.Now = func() time.Time { return time.Time{} }
			}
			sweep := func() []ulid.ULID {
				for _, file := range files {
					require.NoError(t, os.Chtimes(b.PathOf(id, file), time.Time{}, time.Now().Add(-age(file))))
				}
				require.NoError(t, n.List(t.Context()))
				require.NoError(t, n.Count(t.Context()))
				require.Empty(t, s.Sweep(t.Context()).Failures)
				return b.Stored()
			}
			require.Equal(t, c.isGone, len(sweep()) == 0)
			if !c.isGone {
				wasYoung := c.young != ""
				c.young = ""
				require.Equal(t, wasYoung, len(sweep()) == 0, "at an age of 49 hours")
			}
		})
	}
}
