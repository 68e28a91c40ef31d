package bucketmodel

import (
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"testing/synctest"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/muster-metrics/muster/api/clusterstatus"
	"github.com/muster-metrics/muster/ship/catalogue"
)

// run lets the nodes work, and checks each of their listings.
func (w *world) run(d time.Duration) {
	for ; d > 0; d -= round {
		time.Sleep(min(d, round))
		synctest.Wait()
		for _, n := range w.running() {
			w.checkListing(n)
		}
	}
}

// list makes all nodes list the bucket now.
func (w *world) list() {
	w.run(time.Second)
	for _, n := range w.running() {
		if err := n.Cleaner.Relist(w.t.Context(), ""); err != nil {
			w.detail("%s cannot list: %v", n.name, err)
		}
	}
	w.run(time.Second)
}

// await runs the nodes until a check passes, and fails the test after two hours.
func (w *world) await(failure string, check func() error) {
	deadline := time.Now().Add(2 * time.Hour)
	for err := check(); err != nil; err = check() {
		if time.Now().After(deadline) {
			w.t.Fatalf("%s: %v", failure, err)
		}
		w.run(2 * round)
	}
}

// lacking returns the samples that a set lacks although nobody has deleted them.
func (w *world) lacking(set sampleSet, wanted []sample) []sample {
	return slices.DeleteFunc(slices.Clone(wanted), func(s sample) bool {
		return set[s] || slices.ContainsFunc(w.removals, func(removes func(sample) bool) bool { return removes(s) })
	})
}

// checkListing checks the first invariant if the node has a new catalogue.
func (w *world) checkListing(n *node) {
	listed := n.Bucket.Catalogue.Latest()
	if listed == nil || listed == n.checked || listed.ListedMs <= w.changed.UnixMilli() || n.Cluster.State().Tenant(tenant) == nil {
		return
	}
	if losses := lossesOf(listed); !slices.Equal(losses, lossesOf(n.checked)) {
		w.detail("%s reports the losses %v", n.name, losses)
		w.observe(lossReported, len(losses) > 0)
	}
	n.checked = listed
	n.connection().learn(listed.ListedMs)
	all := w.queryAll(n)
	w.observe(readFromBucket, len(all.samples) > 0 && all.samples.sorted()[0].atMs < oldestLocal(n))
	// A warning about one time must not cover for the loss of another.
	byTime := map[int64]result{}
	for _, s := range w.lacking(all.samples, n.connection().known()) {
		one, queried := byTime[s.atMs]
		if !queried {
			one = w.query(n, s.atMs, s.atMs)
			byTime[s.atMs] = one
		}
		if all.complete || (one.complete && !one.samples[s]) {
			holders := n.bucket.blocks(func(b *block) bool { return slices.Contains(b.samples, s) })
			w.t.Fatalf("a complete result lacks an uploaded sample: %v on %s, of the blocks %v", s, n.name, holders)
		}
		w.observe(incomplete, true)
	}
}

// endFaults leaves one node with the right bucket, and returns the blocks that the node does not upload again.
func (w *world) endFaults() {
	w.note("the faults end")
	w.dropCopy()
	if w.primary.bucket != w.right {
		w.switchBucket()
	}
	w.takeOver()
	w.list()
	w.ship()
	for _, v := range w.vanished {
		again := v.from.samples(func(b *block) bool { return !b.isRewritten() && b.written.After(v.at) })
		present := v.from.samples(v.from.hasUnmarked)
		isUploadedAgain := len(w.lacking(nil, v.samples)) > 0 && len(w.lacking(again, v.samples)) == 0 && len(w.lacking(present, v.samples)) == 0
		isUploadedAgain = isUploadedAgain && !w.lacksExpired(v, again)
		w.observe(uploadedAgain, isUploadedAgain && !v.imported)
		if !isUploadedAgain || v.imported {
			w.putBack(v)
		}
	}
	present := w.right.samples(w.right.hasUnmarked)
	for _, b := range w.wrong.blocks(w.wrong.hasUnmarked) {
		if len(w.lacking(nil, b.samples)) == 0 || len(w.lacking(present, b.samples)) > 0 {
			w.putBack(vanished{block: b, from: w.right, files: w.wrong.filesOf(b)})
		}
	}
	w.list()
}

// lacksExpired reports whether the new uploads lack a sample of a block that had left the node by its retention when the
// block vanished. Even if a deletion selects that sample, no node can know that.
func (w *world) lacksExpired(v vanished, again sampleSet) bool {
	if v.at.Sub(v.written) < catalogue.MaxAge { // the node keeps a new upload regardless of the retention
		return false
	}
	expiredMs := v.at.Add(-w.retention).UnixMilli()
	return slices.ContainsFunc(v.samples, func(s sample) bool { return !again[s] && s.atMs < expiredMs })
}

// lossAlarm matches the texts in the status about blocks that are lost, damaged or wrongly marked.
var lossAlarm = regexp.MustCompile(`bucket has lost|is missing|is damaged|marks hide samples|cannot be read`)

// checkNoLoss checks the second invariant.
func (w *world) checkNoLoss() {
	const failure = "a loss is reported after the faults have ended"
	w.await(failure, w.listedLosses)
	w.expire()
	w.await(failure, func() error {
		if all := w.queryAll(w.primary); !all.complete {
			return fmt.Errorf("the result is incomplete: %q", all.messages)
		}
		return w.listedLosses()
	})
	w.await(failure, func() error {
		var status clusterstatus.Status
		out, _ := w.command("cluster", "status") // any problem causes an exit code
		if err := json.Unmarshal(out, &status); err != nil {
			return err
		}
		if alarms := fmt.Sprint(status.Problems, status.Warnings); lossAlarm.MatchString(alarms) {
			return errors.New(alarms)
		}
		return nil
	})
}

func (w *world) listedLosses() error {
	listed, err := w.primary.Bucket.Catalogue.Current(tenant)
	if losses := lossesOf(listed); len(losses) > 0 {
		return fmt.Errorf("the catalogue has the losses %v", losses)
	}
	return err
}

func lossesOf(listed *catalogue.Catalogue) (ids []ulid.ULID) {
	for _, l := range listed.LossesOf(tenant) {
		ids = append(ids, l.ID)
	}
	return ids
}
