package merge

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"

	"github.com/muster-metrics/muster/tsdb/vote"
)

var errMismatch = errors.New("the merged block does not match its inputs")

// sample is a timestamp with the bits of a float, or with the hash of a histogram.
type sample struct {
	t     int64
	value uint64
}

// sampleReader decodes samples, reusing its buffers.
type sampleReader struct{ hasher vote.Hasher }

func (r *sampleReader) at(it chunkenc.Iterator, kind chunkenc.ValueType) sample {
	return sample{it.AtT(), r.hasher.At(it, kind)}
}

func (r *sampleReader) appendAll(to []sample, it chunkenc.Iterator) ([]sample, error) {
	for kind := it.Next(); kind != chunkenc.ValNone; kind = it.Next() {
		to = append(to, r.at(it, kind))
	}
	return to, it.Err()
}

// verifier compares merged chunks with their inputs, reusing its buffers. It decodes each chunk
// separately and shares no logic with the merge.
type verifier struct {
	reader  sampleReader
	it      chunkenc.Iterator
	in, out []sample
	matched []bool  // for each output sample, whether an input has the same value at that time
	shipped []int64 // timestamps of the shipped chunks
	omitted []int64 // timestamps of the waiting chunks that the output lacks
}

func (v *verifier) decode(to []sample, c chunks.Meta) ([]sample, error) {
	v.it = c.Chunk.Iterator(v.it)
	return v.reader.appendAll(to, v.it)
}

// verify checks that each timestamp of a waiting chunk is in the output or in a shipped chunk, and
// that each sample of the output is in an input chunk.
func (v *verifier) verify(inputs []chunk, output []chunks.Meta) (err error) {
	v.out, v.shipped, v.omitted = v.out[:0], v.shipped[:0], v.omitted[:0]
	for _, c := range output {
		first := len(v.out)
		if v.out, err = v.decode(v.out, c); err != nil {
			return err
		}
		if len(v.out) == first || v.out[first].t != c.MinTime || v.out[len(v.out)-1].t != c.MaxTime {
			return fmt.Errorf("%w: the chunk at %d has a wrong time range", errMismatch, c.MinTime)
		}
	}
	v.matched = append(v.matched[:0], make([]bool, len(v.out))...)
	for _, c := range inputs {
		if v.in, err = v.decode(v.in[:0], c.Meta); err != nil {
			return err
		}
		v.match(c)
	}
	if i := slices.Index(v.matched, false); i >= 0 {
		return fmt.Errorf("%w: no input has the sample at %d", errMismatch, v.out[i].t)
	}
	slices.Sort(v.shipped)
	for _, t := range v.omitted {
		if _, found := slices.BinarySearch(v.shipped, t); !found {
			return fmt.Errorf("%w: the sample at %d is missing", errMismatch, t)
		}
	}
	return nil
}

// match looks up the decoded samples of an input chunk in the output. A duplicate or unsorted output
// sample is never matched.
func (v *verifier) match(c chunk) {
	i, _ := slices.BinarySearchFunc(v.out, c.MinTime, func(s sample, t int64) int { return cmp.Compare(s.t, t) })
	for _, s := range v.in {
		for i < len(v.out) && v.out[i].t < s.t {
			i++
		}
		switch {
		case i < len(v.out) && v.out[i].t == s.t:
			v.matched[i] = v.matched[i] || v.out[i] == s
		case c.shipped != 0:
			v.shipped = append(v.shipped, s.t)
		default:
			v.omitted = append(v.omitted, s.t)
		}
	}
}
