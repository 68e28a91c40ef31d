package export

import (
	"math"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cmd/muster/cli/remote"
)

const hour = state.Day / 24

// widths are the lengths of aligned time ranges in milliseconds. Parts lie within one of the first blockLevels, which are
// the lengths of compacted blocks. The other levels only narrow down the times that have samples.
var widths = []int64{2 * hour, 8 * hour, 2 * state.Day, 14 * state.Day, 8 * 14 * state.Day, 64 * 14 * state.Day, 512 * 14 * state.Day}

const (
	blockLevels = 4
	// blockSamples is the size up to which blocks become longer. An interrupted export repeats one block.
	blockSamples = 50_000_000
	// lateMs is the age up to which a time usually gains samples.
	lateMs = 2 * hour
)

// endOfWindow returns the last millisecond of the aligned window that contains a time.
func endOfWindow(at, width int64) int64 { return state.RoundDown(at, width) + width - 1 }

// finishedBefore returns the time before which samples rarely arrive.
func (x *exporter) finishedBefore() int64 { return state.RoundDown(x.NowMs-lateMs, widths[0]) }

// endOfPart returns the latest end of a new part. Recent times get their own parts, because their stamps still change:
// the last hours with each write, and the last day with restarts and the nodes' compactions.
func (x *exporter) endOfPart(start int64) int64 {
	end := int64(math.MaxInt64)
	if x.progress.MaxBlockMs > 0 {
		end = endOfWindow(start, x.progress.MaxBlockMs)
	}
	for _, cut := range []int64{state.RoundDown(x.NowMs-state.Day, state.Day), x.finishedBefore()} {
		if start < cut {
			end = min(end, cut-1)
		}
	}
	return end
}

// closingTime returns the end for a part that has finished times, so that further writes do not change its stamp.
func (x *exporter) closingTime(p *part) int64 {
	if p.StartMs >= x.finishedBefore() {
		return p.EndMs
	}
	return max(x.finishedBefore()-1, endOfWindow(p.lastSampleMs(), widths[0]))
}

// adjustLevel chooses the width of the next parts from the samples in the last.
func (x *exporter) adjustLevel(last *part) {
	if last.Block.IsZero() {
		return
	}
	x.level = min(x.level+1, blockLevels-1)
	for x.level > 0 && float64(last.Samples)*float64(widths[x.level])/float64(last.EndMs-last.StartMs+1) > blockSamples {
		x.level--
	}
}

// days numbers the days from the first part to the last sample.
type days struct {
	started         bool
	firstMs, lastMs int64
}

func (d *days) include(at int64) {
	if !d.started {
		d.started = true
		d.firstMs = state.RoundDown(at, state.Day)
	}
}

func (d *days) number(at int64) int64 { return (at-d.firstMs)/state.Day + 1 }

// notePart reports the progress up to a part that has a block.
func (x *exporter) notePart(action string, p part) {
	x.Notef("%s up to day %d/%d, %s to %s: %d samples\n", action, x.days.number(*p.LastMs), x.days.number(max(x.days.lastMs, *p.LastMs)),
		remote.TimeText(p.StartMs), remote.TimeText(*p.LastMs+1), p.Samples)
}
