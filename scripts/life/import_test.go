package life

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit/apitest"
)

// importSpan is the time range of an imported block, and maxImportAge the greatest age of its end.
const importSpan, maxImportAge = 2 * time.Hour, 30 * day

// importBlocks imports three blocks of a Prometheus or of Thanos Receive into the tenant that moves or the
// tenant that gets deleted. They may be within the retention, beyond it, or older than the cluster.
func (x *chaos) importBlocks() {
	n, t, dir := x.historyNode(), x.tenants[pick(x, []int{1, len(x.tenants) - 1})], filepath.Join(x.Dir, "import")
	external, first := pick(x, []labels.Labels{labels.EmptyLabels(), labels.FromStrings("tenant_id", t.name, "receive_replica", "r0")}), len(t.imported)
	for _, oldest := range []time.Duration{maxLateness, day, maxImportAge} {
		b := t.foreignBlock(time.Now().Add(-x.upTo(oldest)))
		b.External = external
		require.NoError(x.t, b.Write(dir))
	}
	if x.oneIn(2) {
		x.importAndUndo(n, t, dir)
	}
	for range 1 + x.random.IntN(2) {
		x.note("%s imports blocks for tenant %s", n, t.name)
		x.must(n, "bucket", "import", "--tenant", t.name, dir)
		t.change(func() {
			for i := range t.imported[first:] {
				t.imported[first+i].acked = time.Now().UnixMilli()
			}
		})
		x.sleep(2 * time.Second)
		x.awaitHistory(t)
	}
	require.NoError(x.t, os.RemoveAll(dir))
}

// importAndUndo leaves marked copies of blocks, which must not affect their next import.
func (x *chaos) importAndUndo(n *node, t *tenant, dir string) {
	var out struct{ Import uint64 }
	require.NoError(x.t, json.Unmarshal([]byte(x.must(n, "bucket", "import", "--tenant", t.name, "-o", "json", dir)), &out))
	if out.Import == 0 { // Nothing was uploaded.
		return
	}
	x.note("%s undoes import %d of tenant %s", n, out.Import, t.name)
	x.await("the import is undone", commandTimeout, func() error {
		_, err := x.try(n, "bucket", "undo-import", "--tenant", t.name, strconv.FormatUint(out.Import, 10))
		if strings.Contains(fmt.Sprint(err), "compaction has merged") { // A Thanos Compactor does not wait.
			return nil
		}
		return err
	})
}

// foreignBlock returns a block with samples before the given time, and adds them to the ledger. The tenant
// sends half of the series too, with other timestamps.
func (t *tenant) foreignBlock(end time.Time) apitest.Block {
	b, s := apitest.Block{ID: ulid.MustNewDefault(end)}, scrape{first: steadySeries - 2, count: 4, imported: true}
	t.loseResults(end, end.Add(lookback)) // A rule that needs the block fails while the block is unreadable.
	var times []int64
	t.change(func() {
		end = end.Truncate(time.Second).Add(-time.Duration(1+len(t.imported)%997) * time.Millisecond)
		for s.at = end.Add(-importSpan).UnixMilli(); s.at < end.UnixMilli(); s.at += importSpan.Milliseconds() / 12 {
			times, t.imported = append(times, s.at), append(t.imported, s)
		}
	})
	for _, id := range s.series() {
		value := func(at int64) float64 { return float64(t.value(id, at)) }
		b.Series = append(b.Series, apitest.FloatSeries(labels.FromStrings("__name__", "m", "id", strconv.Itoa(id)), value, times...))
	}
	return b
}
