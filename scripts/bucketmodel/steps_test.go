package bucketmodel

import (
	"cmp"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/tsdb"
)

// step is a kind of event. The nodes compact, erase, sweep and upload again by themselves while time passes.
type step struct {
	name   string
	weight int
	// optional steps are left out of half of the seeds, so that the other steps meet more often.
	optional bool
	run      func(*world)
	effects  []effect
}

var steps = []step{
	{"upload", 2, false, func(w *world) { w.upload(1) }, nil},
	{"backlog", 1, false, func(w *world) { w.upload(3 + w.random.IntN(4)) }, []effect{uploadedTogether}},
	{"minutes", 1, false, func(w *world) { w.run(pick(w, 5*round, 30*round)) }, nil},
	{"days", 4, false, func(w *world) { w.switchOff(pick(w, day/2, 3*day, 3*day, 14*day)) }, []effect{compacted, swept}},
	{"expire", 0, false, (*world).expire, []effect{readFromBucket}}, // see stepsOf
	{"vanish", 3, false, (*world).vanish, []effect{lossReported, incomplete, uploadedAgain}},
	{"return", 2, true, (*world).returnBlock, []effect{returned}},
	{"delete", 2, true, (*world).deleteSeries, []effect{erased}},
	{"keep", 2, true, (*world).keepSeries, []effect{expired}},
	{"typo", 1, true, (*world).mistypeList, []effect{revived}},
	{"import", 2, true, (*world).importBlocks, []effect{imported}},
	{"twins", 1, true, (*world).loseTwins, []effect{importedAgain}},
	{"undo", 1, true, (*world).undoImport, []effect{undone}},
	{"errors", 1, true, (*world).failReads, []effect{readFailed}},
	{"disk", 1, true, (*world).loseLocalBlock, []effect{localLoss}},
	{"switch", 2, true, (*world).switchBucket, []effect{uploadedAstray}},
	{"restore", 2, true, (*world).restore, []effect{rolledBack}},
	{"copy", 1, true, (*world).startCopy, []effect{overlapped}},
	{"move", 2, true, (*world).move, []effect{tookOver}},
}

func pick[T any](w *world, from ...T) T { return from[w.random.IntN(len(from))] }

func (w *world) oneIn(n int) bool { return w.random.IntN(n) == 0 }

// maxSampleAge spans three of the compactor's two-day windows.
const maxSampleAge = 6 * day

// newSamples returns sorted samples in one window, which may already have others.
func (w *world) newSamples() []sample {
	age := 2*window + time.Duration(w.random.Int64N(int64(pick(w, day, maxSampleAge, maxSampleAge))))
	start := time.Now().Add(-age).Truncate(pick(w, window, 4*window))
	set := sampleSet{}
	for range 2 {
		at := start.Add(time.Duration(w.random.Int64N(int64(window))))
		for range 2 {
			set[sample{pick(w, metrics...), at.UnixMilli()}] = true
		}
	}
	return set.sorted()
}

// upload gives the primary node local blocks, and ships them in one instant.
func (w *world) upload(blocks int) {
	n := w.primary
	for range blocks {
		samples := w.newSamples()
		w.detail("%s stores %v", n.name, samples)
		require.NoError(w.t, n.TSDB.AddBlock(n.key(), func(dir string) (promtsdb.BlockMeta, error) { return writeBlock(dir, samples) }))
	}
	w.ship()
}

func (w *world) ship() {
	uploads, err := w.primary.Bucket.Shipper.Sync(w.t.Context())
	if err != nil {
		w.detail("%s cannot upload: %v", w.primary.name, err)
	}
	w.observe(overlapped, uploads > 0 && w.other != nil)
	w.observe(uploadedAstray, uploads > 0 && w.primary.bucket == w.wrong)
}

// switchOff lets time pass without the cost of running nodes, and then lets them do the work that has become due.
func (w *world) switchOff(d time.Duration) {
	w.detail("all machines are off for %v", d)
	nodes := w.running()
	for _, n := range nodes {
		w.stop(n)
	}
	w.backUp()
	time.Sleep(d)
	for _, n := range nodes {
		w.start(n)
	}
	w.run(5 * round)
}

// expire lets the local retention pass, so that only the bucket has samples.
func (w *world) expire() { w.switchOff(w.retention + day) }

// backUp copies the directory of the stopped primary node.
func (w *world) backUp() { w.backups = append(w.backups, w.copyDisk(w.primary.disk, w.newDir())) }

// vanished is a block that a step has removed from a bucket.
type vanished struct {
	*block
	from  *bucket
	at    time.Time
	files map[string][]byte
	// imported is true if the block's import may have been repeated. It returns nevertheless when the faults end.
	imported bool
}

func (w *world) vanish() {
	from := w.primary.bucket
	blocks := from.blocks(pick(w, from.has, from.hasUnmarked, from.hasUnmarked))
	if len(blocks) > 0 {
		w.removeBlock(from, pick(w, blocks...))
	}
}

func (w *world) removeBlock(from *bucket, b *block) {
	w.detail("%s: vanished %v", from.name, b)
	files := from.filesOf(b)
	from.remove(files)
	w.vanished = append(w.vanished, vanished{block: b, from: from, at: time.Now(), files: files})
	w.changed = time.Now()
}

func (w *world) returnBlock() {
	if len(w.vanished) == 0 {
		return
	}
	i := w.random.IntN(len(w.vanished))
	v := w.vanished[i]
	w.vanished = slices.Delete(w.vanished, i, i+1)
	isLost := func() bool { return slices.Contains(lossesOf(w.primary.Bucket.Catalogue.Latest()), v.id) }
	wasLost := isLost()
	w.putBack(v)
	w.list()
	w.observe(returned, wasLost && !isLost())
}

func (w *world) putBack(v vanished) {
	w.detail("%s: returned %v", v.from.name, v.block)
	v.from.put(v.files)
	w.changed = time.Now()
}

// deleteSeries deletes a metric, which may have no samples, at once or after the deletion delay.
func (w *world) deleteSeries() {
	metric := pick(w, "a", "b", "unrelated")
	fromMs := pick(w, w.created.UnixMilli(), w.newSamples()[0].atMs)
	toMs := time.Now().Add(-window).UnixMilli()
	_, err := w.command("series", "delete", metric, "-t", tenant, fmt.Sprint("--start=", fromMs), fmt.Sprint("--end=", toMs), fmt.Sprint("--now=", !w.oneIn(4)))
	if err == nil {
		w.removals = append(w.removals, func(s sample) bool { return s.metric == metric && fromMs <= s.atMs && s.atMs <= toMs })
	}
	w.run(pick(w, 0, 3*round))
}

// keepSeries sets or removes a series_retention that keeps the metric a. A backup may bring back any earlier list.
func (w *world) keepSeries() {
	keep := pick(w, 2*day, 4*day, 14*day)
	list := fmt.Sprintf("[{match: a, keep: 100y}, {match: %s, keep: %v}]", pick(w, "b", `'{__name__=~".+"}'`), keep)
	if w.oneIn(5) {
		list = "default"
	}
	if _, err := w.command("tenant", "set", tenant, "--series-retention", list); err != nil {
		return
	}
	w.removals = append(w.removals, func(s sample) bool { return s.metric != "a" && s.atMs < time.Now().Add(-keep).UnixMilli() })
	w.run(2 * round)
	if !w.oneIn(4) {
		w.switchOff(pick(w, day, 3*day))
		w.run(pick(w, 0, time.Hour+10*round, time.Hour+10*round)) // the leader trusts its clock again after an hour
	}
	records := w.primary.Cluster.State().Tenant(tenant).GetDeletions().GetRecords()
	w.observe(expired, slices.ContainsFunc(records, func(d *clusterpb.SeriesDeletion) bool {
		return d.GetKeepMs() == keep.Milliseconds() && d.GetBucketErasedMs() != 0
	}))
}

// mistypeList sets a list that expires all series, and corrects it before the deletion delay ends.
func (w *world) mistypeList() {
	var shown struct {
		List json.RawMessage `json:"series_retention"`
	}
	out, err := w.command("tenant", "show", tenant)
	if err != nil {
		return
	}
	require.NoError(w.t, json.Unmarshal(out, &shown))
	if _, err := w.command("tenant", "set", tenant, "--series-retention", "[{match: aa, keep: 100y}, {keep: 2d}]", "--now"); err != nil {
		return
	}
	isHidden := true
	w.removals = append(w.removals, func(sample) bool { return isHidden })
	w.run(pick(w, 3*round, time.Hour+3*round))
	during := len(w.queryAll(w.primary).samples)
	w.await("the list cannot be corrected", func() error {
		_, err := w.command("tenant", "set", tenant, "--series-retention", cmp.Or(string(shown.List), "default"))
		return err
	})
	isHidden = false
	w.observe(revived, len(w.queryAll(w.primary).samples) > during)
}

// failReads makes the reads of some objects fail for minutes, which may follow an upload or a start.
func (w *world) failReads() {
	b := w.primary.bucket
	part := pick(w, "/", "meta.json", "index", "chunks", "deletion-mark.json", "muster/uploads", "muster/catalogue")
	w.detail("%s: reads of *%s* fail", b.name, part)
	b.failing.Store(&part)
	pick(w, func() {}, func() { w.upload(1) }, func() { w.switchOff(3 * day) })()
	w.list()
	w.run(pick(w, round, 8*round))
	b.failing.Store(nil)
	w.detail("%s: reads work", b.name)
}

// loseLocalBlock removes a block from the primary node's disk, which may also hold the bucket's blocks of that time.
func (w *world) loseLocalBlock() {
	n := w.primary
	dir := n.TSDB.Path(n.key())
	w.stop(n)
	blocks, err := tsdb.BlocksIn(dir)
	require.NoError(w.t, err)
	if len(blocks) > 0 {
		b := pick(w, blocks...)
		w.detail("%s loses its block from %s to %s", n.name, timeText(b.MinTime), timeText(b.MaxTime))
		require.NoError(w.t, os.RemoveAll(b.Dir))
		w.observe(localLoss, true)
		sharesDisk := w.oneIn(2)
		for _, other := range n.bucket.blocks(n.bucket.has) {
			if sharesDisk && slices.ContainsFunc(other.samples, func(s sample) bool { return b.MinTime <= s.atMs && s.atMs < b.MaxTime }) {
				w.removeBlock(n.bucket, other)
			}
		}
	}
	w.start(n)
}

// switchBucket gives the primary node the wrong bucket, or corrects that.
func (w *world) switchBucket() {
	n := w.primary
	w.stop(n)
	if n.bucket == w.right {
		n.bucket = w.wrong
	} else {
		n.bucket = w.right
	}
	w.detail("%s uses the %s bucket", n.name, n.bucket.name)
	w.start(n)
	w.ship()
}

// restore replaces the primary node with a backup, on a new machine or like a disk image in the same directory.
func (w *world) restore() {
	old := w.primary
	w.stop(old)
	w.backUp()
	i := w.random.IntN(len(w.backups))
	w.observe(rolledBack, len(w.backups[i].uploaded) < len(old.uploaded))
	if w.oneIn(2) {
		w.primary = w.newNode(w.copyDisk(w.backups[i], w.newDir()))
	} else {
		files, _ := filepath.Glob(filepath.Join(old.dir, "*"))
		for _, file := range files {
			require.NoError(w.t, os.RemoveAll(file))
		}
		old.disk = w.copyDisk(w.backups[i], old.dir)
	}
	w.detail("backup %d of %d is restored on %s", i+1, len(w.backups), w.primary.name)
	w.start(w.primary)
	if !w.oneIn(3) {
		w.takeOver()
	}
}

// startCopy runs a copy of the primary node beside it.
func (w *world) startCopy() {
	w.dropCopy()
	w.stop(w.primary)
	w.other = w.newNode(w.copyDisk(w.primary.disk, w.newDir()))
	w.detail("%s is a copy of %s", w.other.name, w.primary.name)
	w.start(w.primary)
	w.start(w.other)
}

func (w *world) dropCopy() {
	if w.other != nil {
		w.detail("%s is retired", w.other.name)
		w.stop(w.other)
		w.other = nil
	}
}

// move lets the other machine take over. The former primary may keep running, and take the bucket back later.
func (w *world) move() {
	if w.other == nil {
		w.startCopy()
		w.upload(w.random.IntN(2))
	}
	w.primary, w.other = w.other, w.primary
	w.detail("%s is the primary", w.primary.name)
	if w.oneIn(2) {
		w.dropCopy()
	}
	w.takeOver()
}

func (w *world) takeOver() {
	isWaiting := func() bool { return w.primary.Cluster.State().Cluster().GetBucketClaim().GetOther() != nil }
	waited := isWaiting()
	w.await("the take-over fails", func() error {
		_, err := w.command("bucket", "take-over")
		return err
	})
	w.observe(tookOver, waited && !isWaiting())
}
