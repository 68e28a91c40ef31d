package store

import (
	"fmt"
	"slices"

	"google.golang.org/grpc"

	"github.com/muster-metrics/muster/proto/splitmeta"
	"github.com/muster-metrics/muster/proto/storepb"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/budget"
)

// MetricMetadata sends this node's metric metadata. The response has no tenant field, so the
// metadata of all tenants that the caller may read is merged.
func (s *Server) MetricMetadata(in *storepb.MetricMetadataRequest, stream grpc.ServerStreamingServer[storepb.MetricMetadataResponse]) error {
	ctx := stream.Context()
	views, err := s.visibleTenants(ctx)
	if err != nil {
		return err
	}
	leave, err := s.waitTurn(ctx)
	if err != nil {
		return err
	}
	defer leave()
	bound := false
	if s.cfg.TenantOf != nil {
		_, bound = s.cfg.TenantOf(ctx)
	}
	out := &storepb.MetricMetadata{Metadata: map[string]*storepb.MetricMetadataEntry{}}
	for _, v := range views {
		known, err := v.data.Metadata(ctx, v.key)
		if err != nil {
			err = s.warn(ctx, fmt.Sprintf("tenant %s: %v", v.key.Tenant, err), in.PartialResponseStrategy, func(text string) error {
				return stream.Send(&storepb.MetricMetadataResponse{Result: &storepb.MetricMetadataResponse_Warning{Warning: text}})
			})
			if err != nil {
				return err
			}
		}
		for _, m := range withoutRecords(known, bound) {
			if in.Metric == "" || in.Metric == m.Family {
				addMetadata(out, m, int(in.Limit))
			}
		}
	}
	if err := stream.Send(&storepb.MetricMetadataResponse{Result: &storepb.MetricMetadataResponse_Metadata{Metadata: out}}); err != nil {
		return budget.StatusError(ctx, "send metadata", err)
	}
	return nil
}

// withoutRecords returns a tenant's metadata with the shared senders' entries under their family names. If onlyWritten
// is set, it omits these entries unless this node has a record that their sender has written the metric to the tenant.
func withoutRecords(known []tsdb.Metadata, onlyWritten bool) (out []tsdb.Metadata) {
	type metric struct {
		from splitmeta.Sender
		name string
	}
	written := map[metric]bool{}
	families := map[metric]bool{}
	for _, m := range known {
		switch kind, from, name := splitmeta.Parse(m.Family); kind {
		case splitmeta.Written:
			written[metric{from, name}] = true
		case splitmeta.Described:
			families[metric{from, name}] = true
		case splitmeta.Plain:
		}
	}
	for _, m := range known {
		kind, from, name := splitmeta.Parse(m.Family)
		isWritten := written[metric{from, name}] || slices.ContainsFunc(splitmeta.SeriesSuffixes[m.Type], func(suffix string) bool {
			part := metric{from, name + suffix}
			return written[part] && !families[part]
		})
		if kind == splitmeta.Plain || (kind == splitmeta.Described && (isWritten || !onlyWritten)) {
			m.Family = name
			out = append(out, m)
		}
	}
	return out
}

// addMetadata adds a family's metadata unless an identical entry exists. It adds no new family once
// the limit is reached; a limit of 0 or less means no limit.
func addMetadata(out *storepb.MetricMetadata, m tsdb.Metadata, limit int) {
	entry := out.Metadata[m.Family]
	if entry == nil {
		if limit > 0 && len(out.Metadata) >= limit {
			return
		}
		entry = &storepb.MetricMetadataEntry{}
		out.Metadata[m.Family] = entry
	}
	same := func(o *storepb.Meta) bool { return o.Type == m.Type && o.Help == m.Help && o.Unit == m.Unit }
	if !slices.ContainsFunc(entry.Metas, same) {
		entry.Metas = append(entry.Metas, &storepb.Meta{Type: m.Type, Help: m.Help, Unit: m.Unit})
	}
}
