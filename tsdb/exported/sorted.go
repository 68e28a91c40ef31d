package exported

import (
	"bytes"
	"context"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/util/annotations"
)

// Series is a stored series that is presented with different labels.
type Series struct {
	storage.ChunkSeries
	Shown labels.Labels
}

// Labels returns the renamed labels that queries show, instead of the stored labels.
func (s Series) Labels() labels.Labels { return s.Shown }

// sorted is a series set that sorts renamed series by buffering one group of series at a
// time.
type sorted struct {
	ctx  context.Context // context of the Select, which the set does not outlive
	set  storage.ChunkSeriesSet
	from string
	show func(labels.Labels) labels.Labels
	hold func(bytes int64) error // memory accounting callback; may be nil
	held int64

	group []Series // sorted series that have not been returned yet
	at    storage.ChunkSeries
	ahead *Series // first series of the next group to sort, which has already been read
	key   []byte  // encoded leading labels that all series of the current group share
	other []byte
	err   error
}

// Sorted takes a set that is sorted by stored labels, and returns its series sorted by the labels
// that the show callback returns for them.
//
// The from argument is a label name. The show callback must not change labels that sort before that
// name, and every series must have a stored and a shown label at or after it. Series whose earlier
// labels are equal then stay adjacent, so only one such group is buffered, usually the series of
// one metric. If the name is "", all series are buffered and any label may change.
//
// If the hold callback is not nil, it is called with each change in the number of buffered bytes,
// which is negative when memory is released. An error from it ends the iteration.
func Sorted(ctx context.Context, set storage.ChunkSeriesSet, from string, show func(labels.Labels) labels.Labels, hold func(bytes int64) error) storage.ChunkSeriesSet {
	return &sorted{ctx: ctx, set: set, from: from, show: show, hold: hold}
}

// SelectAll returns all series of q, renamed by RenameExactly and sorted by their new labels. Only renamed series are
// buffered, usually one metric at a time.
func (n Names) SelectAll(ctx context.Context, q storage.ChunkQuerier, hints *storage.SelectHints) storage.ChunkSeriesSet {
	affected := n.Affected()
	sets := []storage.ChunkSeriesSet{q.Select(ctx, true, hints, Lacking(affected...)...)}
	b := labels.NewBuilder(labels.EmptyLabels())
	rename := func(ls labels.Labels) labels.Labels {
		b.Reset(ls)
		n.RenameExactly(b)
		return b.Labels()
	}
	for i, name := range affected {
		renamed := q.Select(ctx, true, hints, slices.Concat(Having(name), Lacking(affected[:i]...))...)
		sets = append(sets, Sorted(ctx, renamed, n.Least(affected...), rename, nil))
	}
	return storage.NewMergeChunkSeriesSet(sets, 0, storage.NewConcatenatingChunkSeriesMerger())
}

// Next advances to the next series, and reads the next group when the current group is exhausted.
func (s *sorted) Next() bool {
	if len(s.group) == 0 && s.err == nil {
		s.read()
	}
	if len(s.group) == 0 || s.err != nil {
		return false
	}
	s.at, s.group = s.group[0], s.group[1:]
	return true
}

func (s *sorted) read() {
	s.group = s.group[:0]
	_ = s.count(-s.held) // releasing memory never fails
	if s.ahead != nil {
		s.group, s.ahead = append(s.group, *s.ahead), nil
	}
	for s.set.Next() {
		if s.err = s.ctx.Err(); s.err != nil {
			return
		}
		stored := s.set.At()
		next := Series{stored, s.show(stored.Labels())}
		if s.err = s.count(seriesBytes + int64(next.Shown.ByteSize())); s.err != nil {
			return
		}
		s.other = before(s.other[:0], stored.Labels(), s.from)
		if !bytes.Equal(s.key, s.other) {
			s.key, s.other = s.other, s.key
			if len(s.group) > 0 {
				s.ahead = &next
				break
			}
		}
		s.group = append(s.group, next)
	}
	slices.SortStableFunc(s.group, func(a, b Series) int { return labels.Compare(a.Shown, b.Shown) })
}

// seriesBytes is the memory overhead of a buffered series, excluding its labels.
const seriesBytes = 128

func (s *sorted) count(bytes int64) error {
	if s.hold == nil {
		return nil
	}
	s.held += bytes
	return s.hold(bytes)
}

// before appends an encoding of the labels whose names sort before the given name.
func before(dst []byte, ls labels.Labels, from string) []byte {
	ls.Range(func(l labels.Label) {
		if l.Name < from {
			dst = append(append(dst, l.Name...), 0xff)
			dst = append(append(dst, l.Value...), 0xff)
		}
	})
	return dst
}

func (s *sorted) At() storage.ChunkSeries { return s.at }

func (s *sorted) Err() error {
	if s.err != nil {
		return s.err
	}
	return s.set.Err()
}

func (s *sorted) Warnings() annotations.Annotations { return s.set.Warnings() }
