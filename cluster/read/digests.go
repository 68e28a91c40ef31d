package read

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"math"
	"slices"
	"sort"
	"sync/atomic"

	"github.com/muster-metrics/muster/tsdb/fold"
)

// A digest identifies a series and the chunks that a member has of it.
type digest struct {
	series uint64 // the series' fingerprint, but at least 1
	chunks uint64 // the sum of the chunks' fingerprints, or 0 if the series must travel in any case
	group  uint32 // the low bits of fold.Plan.GroupKey, or 0 if the plan has few steps
}

const digestBytes = 20

// Digests has the fields of each digest in little-endian order. The series are strictly ascending.
type Digests []byte

// Len returns the number of series.
func (all Digests) Len() int { return len(all) / digestBytes }

func (all Digests) add(d digest) Digests {
	all = binary.LittleEndian.AppendUint64(all, d.series)
	all = binary.LittleEndian.AppendUint64(all, d.chunks)
	return binary.LittleEndian.AppendUint32(all, d.group)
}

func (all Digests) series(i int) uint64 { return binary.LittleEndian.Uint64(all[i*digestBytes:]) }
func (all Digests) chunks(i int) uint64 { return binary.LittleEndian.Uint64(all[i*digestBytes+8:]) }
func (all Digests) group(i int) uint32  { return binary.LittleEndian.Uint32(all[i*digestBytes+16:]) }

var errDigests = errors.New("malformed digests")

func (all Digests) check() error {
	for i := 1; i < all.Len(); i++ {
		if all.series(i) <= all.series(i-1) {
			return errDigests
		}
	}
	if len(all)%digestBytes != 0 {
		return errDigests
	}
	return nil
}

// The verdicts.
const (
	skip     byte = iota // another member evaluates the series
	evaluate             // this member does
	differs              // every holder sends it
)

const (
	// From this many groups per member, a group's hash chooses the member that evaluates a series, so that fewer rows travel.
	groupsPerMember = 32
	// taskDigests is about the number of digests that one task judges.
	taskDigests = 1 << 16
)

// hasManySteps reports whether a plan's groups take enough memory to be worth hashing in the first round.
func hasManySteps(p *fold.Plan) bool { return p.Aggregation != 0 && p.Steps >= 16 }

// A Judgement is the outcome of the first round.
type Judgement struct {
	Verdicts [][]byte // for each member, one for each digest
	Series   int
	byGroup  bool
}

// Judge compares the digests of at least one member. Their order decides only which member evaluates a series.
func Judge(ctx context.Context, helpers *fold.Helpers, members []Digests) (Judgement, error) {
	out := Judgement{Verdicts: make([][]byte, len(members))}
	total := 0
	for m, all := range members {
		out.Verdicts[m] = make([]byte, all.Len())
		total += all.Len()
	}
	largest := slices.MaxFunc(members, func(a, b Digests) int { return cmp.Compare(len(a), len(b)) })
	out.byGroup = largest.Groups() >= groupsPerMember*len(members)
	tasks := total/taskDigests + 1
	// start returns the index of the first digest of each member in a task's range of hashes.
	start := func(task int) []int {
		at := make([]int, len(members))
		for m, all := range members {
			at[m] = sort.Search(all.Len(), func(i int) bool { return task < tasks && all.series(i) >= math.MaxUint64/uint64(tasks)*uint64(task) })
		}
		return at
	}
	var series atomic.Int64
	err := helpers.Run(ctx, tasks, 1, func() fold.Task {
		return func(_ context.Context, from, to int) error {
			series.Add(out.judge(members, start(from), start(to)))
			return nil
		}
	})
	out.Series = int(series.Load())
	return out, err
}

// judge merges a range of each member's digests, and returns the number of series.
func (j *Judgement) judge(members []Digests, at, end []int) (series int64) {
	holders := make([]int, 0, len(members))
	for ; ; series++ {
		lowest := uint64(math.MaxUint64)
		holders = holders[:0]
		for m, all := range members {
			if at[m] == end[m] || all.series(at[m]) > lowest {
				continue
			}
			if all.series(at[m]) < lowest {
				lowest, holders = all.series(at[m]), holders[:0]
			}
			holders = append(holders, m)
		}
		if len(holders) == 0 {
			return series
		}
		first, choice := holders[0], uint32(lowest)
		if j.byGroup {
			choice = members[first].group(at[first])
		}
		chunks := members[first].chunks(at[first])
		agree := chunks != 0
		for _, m := range holders[1:] {
			agree = agree && members[m].chunks(at[m]) == chunks
		}
		if agree {
			chosen := holders[choice%uint32(len(holders))]
			j.Verdicts[chosen][at[chosen]] = evaluate
		}
		for _, m := range holders {
			if !agree {
				j.Verdicts[m][at[m]] = differs
			}
			at[m]++
		}
	}
}

// Groups counts the distinct groups in a bitmap, and may miss up to 2 % of them. It returns 0 if the plan has few steps or
// no grouping.
func (all Digests) Groups() (groups int) {
	var seen []uint32
	for i := range all.Len() {
		group := all.group(i)
		if group == 0 {
			continue
		}
		if seen == nil {
			seen = make([]uint32, all.Len())
		}
		word, bit := &seen[uint64(group)*uint64(len(seen))>>32], uint32(1)<<(group%32)
		if *word&bit == 0 {
			*word |= bit
			groups++
		}
	}
	return groups
}
