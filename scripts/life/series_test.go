package life

import (
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// deletion is a deletion of series in a tenant's ledger. Times are Unix milliseconds, and the tenant's mutex
// guards the fields that change.
type deletion struct {
	id       string
	digit    int // last digit of the series' IDs, or -1 for all series
	from, to int64
	selects  func(point) bool // replaces the digit and the times for a step of series_retention
	made     time.Time
	pending  bool
	// Reads that start after hiddenFrom must not have the samples, and reads that start after restoredFrom must
	// have them. Both are never while a command runs, or while a recovery may have lost the command.
	hiddenFrom, restoredFrom int64
}

const never = math.MaxInt64

func (d *deletion) includes(p point) bool {
	if d.selects != nil {
		return d.selects(p)
	}
	return d.from <= p.at && p.at <= d.to && (d.digit < 0 || p.series%10 == d.digit)
}

// isDeleted reports whether a read that started at the given time may lack a sample, and whether it must. The
// caller holds mu.
func (t *tenant) isDeleted(p point, started int64) (may, must bool) {
	may = t.list.expiresBy(p, time.Now())
	for _, d := range t.deletions {
		if d.includes(p) {
			may, must = may || started <= d.restoredFrom, must || started > d.hiddenFrom
		}
	}
	return may, must
}

// deleteOrUndo undoes a recent deletion of series, or makes one. It does nothing unless the run has the action
// "series".
func (x *chaos) deleteOrUndo() (*tenant, *deletion) {
	if !x.deletesSeries {
		return nil, nil
	}
	for _, t := range x.tenants {
		for _, d := range t.deletions {
			if d.pending && time.Since(d.made) < deletionDelay*3/4 && !x.oneIn(3) {
				t.change(func() { d.pending, d.hiddenFrom = false, never })
				x.operate("series", "undelete", "--tenant", t.name, d.id)
				t.change(func() { d.restoredFrom = time.Now().UnixMilli() })
				return t, d
			}
		}
	}
	t := pick(x, x.tenants[:3])
	return t, x.deleteSeries(t, x.oneIn(3))
}

// deleteSeries deletes up to half a day of some series, or up to an hour of all.
func (x *chaos) deleteSeries(t *tenant, final bool) *deletion {
	end, span := time.Now().Add(-time.Second-x.upTo(pick(x, []time.Duration{time.Second, 6 * time.Hour}))), day/2
	digit := x.random.IntN(10)
	if x.oneIn(5) {
		digit, span = -1, time.Hour
	}
	return x.deleteBetween(t, digit, end.Add(-x.upTo(span)), end, final)
}

// deleteBetween deletes a time range of the series with a deletion's digit.
func (x *chaos) deleteBetween(t *tenant, digit int, start, end time.Time, final bool) *deletion {
	d := &deletion{digit: digit, made: time.Now(), pending: !final, hiddenFrom: never, restoredFrom: never}
	selector := fmt.Sprintf(`m{id=~".*%d"}`, digit)
	if digit < 0 {
		selector = `{__name__=~".+"}`
		t.loseResults(start.Truncate(time.Second), end)
	}
	d.from, d.to = start.Unix()*1000, end.Unix()*1000
	t.change(func() { t.deletions = append(t.deletions, d) })
	args := []string{"series", "delete", "--tenant", t.name, selector, "--start", strconv.FormatInt(start.Unix(), 10), "--end", strconv.FormatInt(end.Unix(), 10), "-o", "json"}
	if final {
		args = append(args, "--now")
		if anyOverlaps(t.archived(true, x.nodes...), d.from, d.to) {
			x.packedDeletions++
		}
	}
	var made struct{ ID json.Number }
	require.NoError(x.t, json.Unmarshal([]byte(x.operate(args...)), &made))
	t.change(func() { d.id, d.hiddenFrom = made.ID.String(), time.Now().UnixMilli() })
	return d
}

// loseDeleteOrUndo is deleteOrUndo before a recovery that loses the command. Returning nodes report it, after
// which the caller calls the returned function.
func (x *chaos) loseDeleteOrUndo() (reported func()) {
	t, d := x.deleteOrUndo()
	if d == nil {
		return func() {}
	}
	was := *d
	t.change(func() { d.pending, d.hiddenFrom, d.restoredFrom = false, never, never })
	return func() {
		now := time.Now().UnixMilli()
		t.change(func() {
			d.pending, d.hiddenFrom, d.restoredFrom = was.pending, max(was.hiddenFrom, now), max(was.restoredFrom, now)
		})
	}
}

// eraseSeries takes a deletion through all its stages, while a node crashes. With history: manage, the nodes must
// erase it without a command.
func (x *chaos) eraseSeries() {
	x.deleteOrUndo()
	t := pick(x, x.tenants)
	d := x.deleteSeries(t, true)
	x.sleep(x.upTo(5 * time.Minute))
	x.crash(pick(x, x.nodes))
	if x.deleteDelay == realDeleteDelay { // Waiting would leave two days without faults, so awaitManaged checks the erasure.
		return
	}
	n, config := x.historyNode(), string(x.nodes[0].cfg.Bucket)
	timeout := 2 * blockTimeout
	args := []string{"bucket", "erase", "--tenant", t.name, "--objstore.config", config}
	if x.isManaged() {
		timeout += x.deleteDelay
		args = []string{"series", "deletions", "--tenant", t.name} // explains a timeout
	}
	x.await("the deletion is erased", timeout, func() error {
		out, err := x.try(n, args...)
		_ = t.queryHistory(n, firstTime, time.Now())
		if !slices.ContainsFunc(n.run.Cluster.State().Tenant(t.name).GetDeletions().GetRecords(), func(r *clusterpb.SeriesDeletion) bool {
			return strconv.FormatUint(r.GetId(), 10) == d.id && r.GetBucketErasedMs() != 0
		}) {
			time.Sleep(10 * time.Minute)
			return errors.Join(errors.New(out), err)
		}
		return nil
	})
	t.change(func() { d.hiddenFrom = never }) // From now on, late and imported samples may fill the range.
	forgotten := time.Now().UnixMilli()
	x.operate("series", "forget", "--tenant", t.name, d.id)
	x.checkErased(t, d, forgotten)
}

// checkErased fails the test if a node or an unmarked block has a deleted sample that was sent before a time.
func (c *cluster) checkErased(t *tenant, d *deletion, before int64) {
	samples := found{}
	for _, n := range c.nodes {
		require.NoError(c.t, t.collectNode(n, samples))
	}
	blocks, err := c.blocksByTenant()
	require.NoError(c.t, err)
	for _, dir := range blocks[t.name] {
		require.NoError(c.t, t.collectBlock(dir, samples))
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, s := range slices.Concat(t.ledger, t.imported) {
		for _, id := range s.series() {
			if p := (point{id, s.at}); s.acked != 0 && s.acked < before && d.includes(p) && samples[p] != 0 {
				c.fail("series %d of %s still has its erased sample at %s", id, t.name, age(time.UnixMilli(s.at)))
				return
			}
		}
	}
}
