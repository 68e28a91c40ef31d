package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"testing"
	"time"

	"github.com/golang/snappy"
	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/prompb"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/tsdb"
)

// TestRepeatsLeaveNothingBehind retries a request while only some replicas are up, and again after
// newer samples have arrived. Afterwards each replica must have each sample once, in order, in one
// chunk, and not in the out-of-order WAL.
func TestRepeatsLeaveNothingBehind(t *testing.T) {
	t.Parallel() // the test mostly waits for nodes to stop and start
	onCluster(t, repeatsLeaveNothingBehind)
}

func repeatsLeaveNothingBehind(t *testing.T, b *bed) {
	const series, samples, repeats = 50, 20, 20
	at := time.Now().Add(-2*time.Minute).UnixMilli() / 1000 * 1000
	first, next := ladder(series, samples, at), ladder(series, samples, at+samples*1000)
	late := batch("late", 1, at)[0].labels
	b.reachesAll(0)
	for _, tenant := range []string{"a", "open"} { // create the tenants on every node
		b.write(0, tenant, sample{late, at, 1})
	}
	// The third replica may store a sample after the write is acknowledged. Wait for it, so that
	// the next sample is out of order on every replica.
	testkit.Eventually(b.t, "every replica has the sample before which another comes", func() error {
		return b.checkThreeReplicas("open", map[string]int{late.String(): 1})
	})
	b.write(0, "open", sample{late, at - 30_000, 1})
	testkit.Eventually(b.t, "every replica has the late sample", func() error {
		return b.checkThreeReplicas("open", map[string]int{late.String(): 2})
	})
	b.stop(1)
	b.stop(2)
	for attempt := range repeats + 1 {
		for _, tenant := range []string{"a", "open"} {
			status, text := b.post(0, tenant, first, "Retry-Attempt", strconv.Itoa(attempt))
			require.Equal(t, 503, status, "attempt %d: %s", attempt, text)
		}
	}
	b.start(1)
	b.start(2)
	b.settle()
	b.reachesAll(0)
	for tenant, ooo := range map[string]int{"a": 0, "open": 1} {
		want := func(each int) map[string]int {
			all := map[string]int{late.String(): 1 + ooo}
			for _, s := range batch("m", series, at) {
				all[s.labels.String()] = each
			}
			return all
		}
		b.sendAgain(tenant, first, repeats+1)
		testkit.Eventually(b.t, "every replica has what comes first of "+tenant, func() error { return b.checkThreeReplicas(tenant, want(samples)) })
		b.sendAgain(tenant, next, 0)
		b.sendAgain(tenant, first, repeats+2) // resend the first request after the next one, like a delayed retry
		testkit.Eventually(b.t, "every replica has all of "+tenant, func() error { return b.checkThreeReplicas(tenant, want(2*samples)) })
		for i := range b.nodes {
			b.inOrder(i, tenant, late.String(), ooo)
		}
	}
}

// checkThreeReplicas returns nil if three nodes have the wanted number of samples of each series
// and no node has more. A fourth node that held the series' slot until shortly before the writes
// may also have some of the samples, fetched by repair.
func (b *bed) checkThreeReplicas(tenant string, want map[string]int) error {
	b.t.Helper()
	total, part := map[string]int{}, ""
	for i := range b.nodes {
		for ls, n := range b.held(i, tenant) {
			switch {
			case n > want[ls]:
				return fmt.Errorf("n%d holds %d samples of %s, want %d", i+1, n, ls, want[ls])
			case n < want[ls]:
				part = fmt.Sprintf("; n%d holds %d samples of %s, want %d", i+1, n, ls, want[ls])
			default:
				total[ls]++
			}
		}
	}
	for ls := range want {
		if total[ls] < 3 {
			return fmt.Errorf("%d nodes hold all of %s%s", total[ls], ls, part)
		}
	}
	return nil
}

// reachesAll waits until writes through node i reach all replicas directly. Peers that have just
// started miss samples until node i has connected to them, and repair those samples only 30 seconds
// later.
func (b *bed) reachesAll(i int) {
	b.t.Helper()
	const series = 40
	for attempt := range 100 {
		samples := batch(fmt.Sprintf("reached_%d", attempt), series, time.Now().UnixMilli())
		b.write(i, "reached", samples...)
		for range 20 {
			copies := 0
			for k := range b.nodes {
				held := b.held(k, "reached")
				for _, s := range samples {
					copies += held[s.labels.String()]
				}
			}
			if copies == 3*series {
				return
			}
			<-time.After(20 * time.Millisecond)
		}
	}
	b.t.Fatalf("n%d does not reach all replicas", i+1)
}

// ladder returns a write request with n series of k samples each, one second apart.
func ladder(n, k int, at int64) []byte {
	var req prompb.WriteRequest
	for _, s := range batch("m", n, at) {
		ts := prompb.TimeSeries{Labels: prompb.FromLabels(s.labels, nil)}
		for i := range k {
			ts.Samples = append(ts.Samples, prompb.Sample{Timestamp: at + int64(i)*1000, Value: float64(i)})
		}
		req.Timeseries = append(req.Timeseries, ts)
	}
	raw, err := req.Marshal()
	if err != nil {
		panic(err)
	}
	return snappy.Encode(nil, raw)
}

// sendAgain retries a request through n1 until it is acknowledged, setting Retry-Attempt as
// Prometheus does.
func (b *bed) sendAgain(tenant string, raw []byte, attempt int) {
	b.t.Helper()
	testkit.Eventually(b.t, "the request is acknowledged", func() error {
		status, text := b.post(0, tenant, raw, "Retry-Attempt", strconv.Itoa(attempt))
		attempt++
		require.NotEqual(b.t, 400, status, text)
		if status != 204 {
			return fmt.Errorf("%d %s", status, text)
		}
		return nil
	})
}

// inOrder checks that a tenant's only out-of-order samples on node i are in the named series, and
// that there are as many as expected.
func (b *bed) inOrder(i int, tenant, late string, samples int) {
	b.t.Helper()
	n := b.nodes[i].node
	key := tsdb.Key{Tenant: tenant, Incarnation: n.Cluster.State().Tenant(tenant).GetIncarnation()}
	held := b.held(i, tenant)
	if held[late] == 0 {
		samples = 0
	}
	if samples == 0 {
		require.NoDirExists(b.t, filepath.Join(n.TSDB.Path(key), "wbl"), "n%d, %s", i+1, tenant)
	}
	require.NoError(b.t, n.TSDB.Cut(context.Background(), key))
	var ordered, others promtsdb.BlockStats
	windows := 0
	for _, m := range b.blocks(n.TSDB.Path(key)) {
		sum := &ordered
		if m.Compaction.FromOutOfOrder() {
			sum = &others
		} else {
			windows++
		}
		sum.NumSamples += m.Stats.NumSamples
		sum.NumChunks += m.Stats.NumChunks
	}
	all := 0
	for _, k := range held {
		all += k
	}
	require.Equal(b.t, uint64(samples), others.NumSamples, "n%d, %s: samples out of order", i+1, tenant)
	require.Equal(b.t, uint64(all-samples), ordered.NumSamples, "n%d, %s: samples in order", i+1, tenant)
	// A block boundary may split a series into one more chunk.
	require.LessOrEqual(b.t, ordered.NumChunks, uint64(windows*len(held)), "n%d, %s: chunks of %d series", i+1, tenant, len(held))
}

// blocks returns the meta.json of each block in a directory.
func (b *bed) blocks(dir string) (all []promtsdb.BlockMeta) {
	b.t.Helper()
	entries, err := os.ReadDir(dir)
	require.NoError(b.t, err)
	for _, e := range entries {
		if _, err := ulid.ParseStrict(e.Name()); err != nil {
			continue
		}
		raw, err := os.ReadFile(filepath.Join(dir, e.Name(), "meta.json"))
		require.NoError(b.t, err)
		var meta promtsdb.BlockMeta
		require.NoError(b.t, json.Unmarshal(raw, &meta))
		all = append(all, meta)
	}
	return all
}
