package replica

import (
	"context"

	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/muster-metrics/muster/ingest/wire"
	"github.com/muster-metrics/muster/proto/peerpb"
)

// Storage stores the shares of which this node is a replica.
type Storage interface {
	// Append stores the samples of the share and writes the outcome of each into out, in
	// order. repeat means that the samples may be stored already and have to be compared
	// first. replicated means that another replica has stored the series, so that the series limit
	// does not apply. An error means that nothing is known to be stored, and that a repeat may
	// succeed. Append keeps neither the share nor its bytes. When ctx ends it may drop what it
	// has not begun. opening changes whenever the tenant's data is opened, and born is the
	// number of new series.
	//
	// If a series has a start timestamp, and the storage has nothing of it between that and
	// the next sample, it stores a zero sample at that time. This never changes an outcome.
	Append(ctx context.Context, tenant string, incarnation uint64, share *wire.Reader, repeat, replicated bool, out []peerpb.Outcome) (opening uint64, born int, err error)
	// Uncount removes series from the count for the series limit, because the write has refused
	// them although this node may have stored them. They count as new when their next sample
	// arrives.
	Uncount(ctx context.Context, tenant string, incarnation uint64, share *wire.Reader) error
	// ReadSeries calls visit with iterators that together have the samples in [mint, maxt] of each series, which
	// is given by the bytes of its labels. An iterator is valid during the call.
	ReadSeries(ctx context.Context, tenant string, incarnation uint64, series [][]byte, mint, maxt int64, visit func(series int, it chunkenc.Iterator)) error
	// AppendExemplars stores exemplars of existing series and writes the outcome of each into
	// out. CONFLICT means out of order, BAD_LABELS that the exemplar's labels cannot be
	// stored, and SERIES_LIMIT that the series does not exist. An error means that nothing is
	// known to be stored.
	AppendExemplars(ctx context.Context, tenant string, incarnation uint64, share *wire.Reader, out []peerpb.Outcome) error
	// AppendMetadata stores descriptions of metric families, all or none.
	AppendMetadata(ctx context.Context, tenant string, incarnation uint64, all []Metadata) error
}

// Metadata describes a metric family. Type is Prometheus' name of the type.
type Metadata struct {
	Family, Type, Help, Unit string
}
