package read

import (
	"context"

	"github.com/prometheus/prometheus/model/exemplar"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"google.golang.org/grpc"

	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/proto/splitmeta"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/budget"
)

// exemplarCost is the estimated size of an exemplar in bytes, excluding its labels.
const exemplarCost = 32

// Exemplars streams the exemplars of the series that match.
func (r *Reader) Exemplars(req *peerpb.ExemplarsRequest, stream grpc.ServerStreamingServer[peerpb.ExemplarsResponse]) error {
	account := r.memory.Open(req.Tenant)
	defer account.Close()
	return r.readExemplars(stream.Context(), req, r.memory.Open(req.Tenant), chargedSend(account, stream.Send))
}

// readExemplars sends the matching exemplars in batches, followed by a message that lists the
// stores they came from. It charges the matchers to the account, and closes it.
func (r *Reader) readExemplars(ctx context.Context, req *peerpb.ExemplarsRequest, account *budget.Account, send func(*peerpb.ExemplarsResponse) error) error {
	defer account.Close()
	selectors := make([][]*labels.Matcher, 0, len(req.Selectors))
	for _, s := range req.Selectors {
		ms, err := budget.ParseMatchers(account, s.GetMatchers(), MatchTypes)
		if err != nil {
			return err
		}
		selectors = append(selectors, ms)
	}
	key := tsdb.Key{Tenant: req.Tenant, Incarnation: req.Incarnation}
	// The querier is unused. The call to withTenant only serves to report the time ranges in which
	// the store may have lost samples.
	provenance, err := r.withTenant(ctx, key, req.DeletionsRevision, req.MinTime, req.MaxTime, func(storage.ChunkQuerier) error {
		found, err := r.data.Exemplars(ctx, key, req.MinTime, req.MaxTime, selectors...)
		if err != nil {
			return err
		}
		return sendExemplars(found, send)
	})
	if err != nil {
		return err
	}
	return send(&peerpb.ExemplarsResponse{Provenance: provenance})
}

// sendExemplars sends exemplars in responses of about BatchBytes.
func sendExemplars(all []exemplar.QueryResult, send func(*peerpb.ExemplarsResponse) error) error {
	out, bytes := &peerpb.ExemplarsResponse{}, 0
	for _, found := range all {
		one := &peerpb.SeriesExemplars{Labels: tsdb.LabelBytes(found.SeriesLabels)}
		out.Series = append(out.Series, one)
		bytes += len(one.Labels) + seriesCost
		for _, e := range found.Exemplars {
			if bytes >= BatchBytes {
				if err := send(out); err != nil {
					return err
				}
				one = &peerpb.SeriesExemplars{Labels: one.Labels}
				out, bytes = &peerpb.ExemplarsResponse{Series: []*peerpb.SeriesExemplars{one}}, len(one.Labels)
			}
			pb := &peerpb.Exemplar{Labels: tsdb.LabelBytes(e.Labels), Value: e.Value, Time: e.Ts}
			one.Exemplars = append(one.Exemplars, pb)
			bytes += len(pb.Labels) + exemplarCost
		}
	}
	if len(out.Series) == 0 {
		return nil
	}
	return send(out)
}

// Metadata returns this node's metadata for a tenant's metric families.
func (r *Reader) Metadata(ctx context.Context, req *peerpb.MetadataRequest) (*peerpb.MetadataResponse, error) {
	key := tsdb.Key{Tenant: req.Tenant, Incarnation: req.Incarnation}
	out := &peerpb.MetadataResponse{}
	var err error
	out.Provenance, err = r.withTenant(ctx, key, 0, 0, 0, func(storage.ChunkQuerier) error {
		known, err := r.data.Metadata(ctx, key)
		for _, m := range known {
			if _, _, name := splitmeta.Parse(m.Family); req.Family == "" || req.Family == name {
				out.Families = append(out.Families, &peerpb.FamilyMetadata{Family: m.Family, Type: m.Type, Help: m.Help, Unit: m.Unit})
			}
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	return out, nil
}
