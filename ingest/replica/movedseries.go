package replica

import (
	"context"
	"fmt"
	"math"

	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/muster-metrics/muster/ingest/wire"
	"github.com/muster-metrics/muster/proto/peerpb"
)

// findInactive returns an outcome for the first sample of each series that does not count towards the
// tenant's series limit on this store.
func (rep *Replica) findInactive(ctx context.Context, s *peerpb.Share) (out []*peerpb.SampleOutcome, err error) {
	var series [][]byte
	var firsts []uint32
	r := wire.NewReader(s.Frames)
	for at := 0; r.Next(); at += r.Samples() {
		if !wire.WellFormed(r.Labels()) {
			return nil, fmt.Errorf("%w: invalid label encoding", wire.ErrFrame)
		}
		series, firsts = append(series, r.Labels()), append(firsts, uint32(at))
	}
	if r.Err() != nil {
		return nil, r.Err()
	}
	active, err := rep.findActive(ctx, s, series)
	for i, is := range active {
		if !is {
			out = append(out, &peerpb.SampleOutcome{Index: firsts[i], Outcome: peerpb.Outcome_SERIES_LIMIT})
		}
	}
	return out, err
}

func (rep *Replica) findActive(ctx context.Context, s *peerpb.Share, series [][]byte) ([]bool, error) {
	if s.FindSinceMs == 0 {
		return rep.cfg.Storage.FindActive(ctx, s.Tenant, s.Incarnation, series)
	}
	found := make([]bool, len(series))
	err := rep.cfg.Storage.ReadSeries(ctx, s.Tenant, s.Incarnation, series, s.FindSinceMs, math.MaxInt64, func(i int, it chunkenc.Iterator) {
		found[i] = found[i] || it.Seek(s.FindSinceMs) != chunkenc.ValNone
	})
	return found, err
}

// admitActive exempts from the series limit those series of a valid share that are active on their
// former replicas.
func (rep *Replica) admitActive(ctx context.Context, s *peerpb.Share) error {
	var series [][]byte
	for r, i := wire.NewReader(s.Frames), 0; i < len(s.Active) && r.Next(); i++ {
		if s.Active[i] {
			series = append(series, r.Labels())
		}
	}
	return rep.cfg.Storage.Admit(ctx, s.Tenant, s.Incarnation, series)
}
