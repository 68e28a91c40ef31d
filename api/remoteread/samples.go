package remoteread

import (
	"cmp"
	"context"
	"math"

	"github.com/prometheus/prometheus/prompb"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"google.golang.org/protobuf/encoding/protowire"
)

// addSamples adds a series to a response of type SAMPLES.
func (r *Response) addSamples(ctx context.Context, s storage.Series) error {
	const checkEvery = 1024 // samples between checks for cancellation
	before := r.samples
	r.it = s.Iterator(r.it)
	for kind := r.it.Next(); kind != chunkenc.ValNone; kind = r.it.Next() {
		var err error
		switch kind {
		case chunkenc.ValHistogram:
			h := prompb.FromIntHistogram(r.it.AtHistogram(nil))
			r.series, err = appendMessage(r.series, fieldHistograms, &h)
		case chunkenc.ValFloatHistogram:
			h := prompb.FromFloatHistogram(r.it.AtFloatHistogram(nil))
			r.series, err = appendMessage(r.series, fieldHistograms, &h)
		default:
			t, v := r.it.At()
			r.series = appendFloat(r.series, t, v)
		}
		if r.samples%checkEvery == 0 {
			err = cmp.Or(err, ctx.Err())
		}
		if err := cmp.Or(err, r.count(1)); err != nil {
			return err
		}
	}
	if r.samples > before {
		r.writeSeries()
	}
	return r.it.Err()
}

// appendFloat appends a float sample. Unlike prompb.Sample, it preserves a negative zero.
func appendFloat(b []byte, t int64, v float64) []byte {
	b = appendPrefix(b, fieldSamples, 2+protowire.SizeFixed64()+protowire.SizeVarint(uint64(t)))
	b = protowire.AppendFixed64(protowire.AppendTag(b, fieldValue, protowire.Fixed64Type), math.Float64bits(v))
	return protowire.AppendVarint(protowire.AppendTag(b, fieldTimestamp, protowire.VarintType), uint64(t))
}
