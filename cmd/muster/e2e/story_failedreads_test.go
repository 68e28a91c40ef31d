package e2e

import (
	"context"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"
)

// proxyFault is the response of a proxy to the reads of the objects whose names contain a text.
type proxyFault struct{ response, objects string }

// bucketProxy is a reverse proxy between one node and the bucket.
type bucketProxy struct {
	objstore.Bucket
	fault atomic.Pointer[proxyFault]
	hits  atomic.Int64
}

func (p *bucketProxy) responseTo(name string) string {
	f := p.fault.Load()
	if f == nil || !strings.Contains(name, f.objects) {
		return ""
	}
	p.hits.Add(1)
	return f.response
}

func (p *bucketProxy) Get(ctx context.Context, name string) (io.ReadCloser, error) {
	return p.GetRange(ctx, name, 0, -1)
}

func (p *bucketProxy) GetRange(ctx context.Context, name string, offset, length int64) (io.ReadCloser, error) {
	switch p.responseTo(name) {
	case "404":
		name = "no-route"
	case "403":
		return nil, os.ErrPermission
	case "hang":
		<-ctx.Done()
		return nil, ctx.Err()
	case "page":
		return io.NopCloser(strings.NewReader(strings.Repeat("<p>Back soon", max(int(length), 1)))), nil
	}
	return p.Bucket.GetRange(ctx, name, offset, length)
}

// Iter takes a page for an empty listing, as the S3 client does.
func (p *bucketProxy) Iter(ctx context.Context, dir string, f func(string) error, opts ...objstore.IterOption) error {
	if dir == "" && p.responseTo(dir) == "page" {
		return nil
	}
	return p.Bucket.Iter(ctx, dir, f, opts...)
}

// behindProxy restarts a node behind a proxy, with the given time between its listings.
func (b *historyBed) behindProxy(i int, interval time.Duration) *bucketProxy {
	p := &bucketProxy{}
	b.stop(i)
	b.nodes[i].cfg.Purge.CountInterval = interval
	b.nodes[i].cfg.WrapBucket = func(inner objstore.Bucket) objstore.Bucket {
		p.Bucket = inner
		return p
	}
	b.start(i)
	b.settle()
	time.Sleep(30 * time.Second)
	return p
}

// neverAlarms requires that no alarm matches a pattern for some time.
func (b *historyBed) neverAlarms(pattern string, d time.Duration) {
	b.t.Helper()
	for began := time.Now(); time.Since(began) < d; time.Sleep(10 * time.Second) {
		require.NotRegexp(b.t, pattern, b.alarms(0))
	}
}

func (b *historyBed) awaitAlarm(text string, raised bool, within time.Duration) {
	b.t.Helper()
	began := time.Now()
	b.await("a change of the alarm "+text, func() bool { return strings.Contains(b.alarms(0), text) == raised })
	require.LessOrEqual(b.t, time.Since(began), within, text)
}

func TestAQueryDuringABucketErrorRaisesNoAlarm(t *testing.T) {
	for _, fault := range []proxyFault{{"404", ""}, {"page", ""}, {"page", "/chunks/"}, {"403", "/index"}} {
		t.Run(fault.response+fault.objects, func(t *testing.T) {
			withHistory(t, 1, func(t *testing.T, b *historyBed) {
				id := filepath.Base(b.importOld(twoMonths))
				proxy := b.behindProxy(0, 15*time.Minute)
				proxy.fault.Store(&fault)
				require.Equal(t, "status 503", b.result(0), fault)
				b.neverAlarms(id, 50*time.Second)
				proxy.fault.Store(nil)
				b.neverAlarms(id, 3*time.Minute)
				require.NotContains(t, b.alarms(0), "bucket", fault)
				require.Equal(t, "2000 complete", b.result(0), fault)
			})
		})
	}
}

func TestALongMaintenanceAlarmsButLosesNoBlock(t *testing.T) {
	withHistory(t, 1, func(t *testing.T, b *historyBed) {
		id := filepath.Base(b.importOld(twoMonths))
		proxy := b.behindProxy(0, listingInterval)
		proxy.fault.Store(&proxyFault{"page", ""})
		require.Equal(t, "status 503", b.result(0))
		b.neverAlarms(id, 6*time.Minute)
		require.Contains(t, b.alarms(0), "bucket requests have been failing")
		proxy.fault.Store(nil)
		b.neverAlarms(id, 2*time.Minute)
		require.NotContains(t, b.alarms(0), "bucket")
		require.Equal(t, "2000 complete", b.result(0))
	})
}

func TestAReadThatKeepsFailingAlarmsUntilItSucceeds(t *testing.T) {
	for _, response := range []string{"404", "403", "hang", "page"} {
		t.Run(response, func(t *testing.T) {
			withHistory(t, 1, func(t *testing.T, b *historyBed) {
				id := filepath.Base(b.importOld(twoMonths))
				proxy := b.behindProxy(0, 15*time.Minute)
				proxy.fault.Store(&proxyFault{response, "/chunks/"})
				require.Equal(t, "status 503", b.result(0))
				b.awaitAlarm(id, true, 5*time.Minute)
				b.awaitListing()
				require.Equal(t, response == "page", strings.Contains(b.alarms(0), "has lost"), b.alarms(0))
				proxy.fault.Store(nil)
				b.awaitAlarm(id, false, 8*time.Minute)
			})
		})
	}
}

// Release 0.7.0 records such a loss in the same way, but after one failed query.
func TestARecordedLossEndsWhenItsUnchangedBlockVerifies(t *testing.T) {
	withHistory(t, 1, func(t *testing.T, b *historyBed) {
		b.importOld(twoMonths)
		b.behindProxy(0, 15*time.Minute).fault.Store(&proxyFault{"page", "/chunks/"})
		require.Equal(t, "status 503", b.result(0))
		b.awaitAlarm("has lost", true, 5*time.Minute)
		b.behindProxy(0, 15*time.Minute)
		b.awaitAlarm("has lost", false, 2*time.Minute)
	})
}

func TestWrongResponsesToOneNodeLoseNoBlock(t *testing.T) {
	withHistory(t, 3, func(t *testing.T, b *historyBed) {
		block := b.importOld(twoMonths)
		b.behindProxy(2, listingInterval).fault.Store(&proxyFault{"page", "/chunks/"})
		require.Equal(t, "status 503", b.result(2))
		b.neverAlarms("has lost", 4*time.Minute)
		require.Contains(t, b.alarms(0), "queries on n3 could not read")

		file := filepath.Join(block, "chunks", "000001")
		require.NoError(t, os.WriteFile(file, make([]byte, len(readText(t, file))), 0o600))
		b.awaitAlarm("has lost", true, 5*time.Minute)
	})
}

func TestRewritesAndDeletionsRepeatAFailedRead(t *testing.T) {
	for _, lasting := range []bool{false, true} {
		t.Run(strconv.FormatBool(lasting), func(t *testing.T) {
			withHistory(t, 1, func(t *testing.T, b *historyBed) {
				b.cli(0, "settings", "set", "deletion_delay=0")
				proxy := b.behindProxy(0, listingInterval)
				disturb := func(alarm string, start func(), done func() bool) {
					proxy.hits.Store(0)
					proxy.fault.Store(&proxyFault{"page", "/chunks/"})
					start()
					b.await("a read fails", func() bool { return proxy.hits.Load() > 0 })
					if lasting {
						b.awaitAlarm(alarm, true, 5*time.Minute)
						b.awaitAlarm("has lost", true, 5*time.Minute)
					}
					require.False(t, done(), alarm)
					proxy.fault.Store(nil)
					if lasting {
						b.awaitAlarm(alarm, false, 8*time.Minute)
						b.awaitAlarm("has lost", false, 8*time.Minute)
					} else {
						b.neverAlarms("block", 3*time.Minute)
					}
					require.True(t, done(), alarm)
				}
				disturb("jobs in the bucket failed", func() {
					b.importOld(twoMonths + time.Hour)
					b.importOld(twoMonths + 2*time.Hour)
				}, func() bool { return b.marks() == 2 })
				disturb("keeps blocks that compaction has replaced", func() {}, func() bool { return b.marks() == 0 })
				require.Equal(t, "4000 complete", b.result(0))
				disturb("cannot erase", func() {
					b.cli(0, "series", "delete", "-t", "a", "--now", `old{i="0000"}`)
				}, func() bool { return b.marks() == 1 })
			})
		})
	}
}
