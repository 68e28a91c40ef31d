package replica

import (
	"context"

	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/muster-metrics/muster/ingest/wire"
	"github.com/muster-metrics/muster/proto/peerpb"
)

// Storage stores the shares for which this node is a replica.
type Storage interface {
	// Append stores the samples of a share and writes the outcome of each to the out slice, in
	// order. The repeat flag means that the samples may already be stored and must be compared
	// first. The replicated flag means that another replica has stored the series, so that the
	// series limit does not apply. After an error, no sample is known to be stored, and a retry may
	// succeed. Append retains neither the share nor its bytes. When ctx is done, it may skip work
	// that it has not started. It returns a number that changes whenever the tenant's TSDB is
	// opened, and the number of new series.
	//
	// If a series has a start timestamp and no stored sample between that time and the appended
	// sample, Append stores a zero sample at the start timestamp. This never changes an outcome.
	Append(ctx context.Context, tenant string, incarnation uint64, share *wire.Reader, repeat, replicated bool, out []peerpb.Outcome) (opening uint64, born int, err error)
	// Sync waits until the tenant's stored samples are as durable as Append would make them.
	Sync(ctx context.Context, tenant string, incarnation uint64) error
	// Uncount stops counting series against the series limit, because the write has refused them
	// although this node may have stored them. They count as new series when their next sample
	// arrives.
	Uncount(ctx context.Context, tenant string, incarnation uint64, share *wire.Reader) error
	// FindActive reports for each series, given by its encoded labels, whether it counts against the
	// series limit, or did so until it recently moved away.
	FindActive(ctx context.Context, tenant string, incarnation uint64, series [][]byte) ([]bool, error)
	// Admit counts series against the series limit even if they exceed it, so that Append accepts them.
	Admit(ctx context.Context, tenant string, incarnation uint64, series [][]byte) error
	// ReadSeries calls the visit callback with iterators that together cover each series' samples
	// in [mint, maxt]. Series are identified by their encoded labels. An iterator is valid only
	// during the call.
	ReadSeries(ctx context.Context, tenant string, incarnation uint64, series [][]byte, mint, maxt int64, visit func(series int, it chunkenc.Iterator)) error
	// AppendExemplars stores exemplars of existing series and writes the outcome of each into
	// out. CONFLICT means out of order, BAD_LABELS that the exemplar's labels cannot be
	// stored, and SERIES_LIMIT that the series does not exist. An error means that nothing is
	// known to be stored.
	AppendExemplars(ctx context.Context, tenant string, incarnation uint64, share *wire.Reader, out []peerpb.Outcome) error
	// AppendMetadata stores metric metadata. It stores either all entries or none.
	AppendMetadata(ctx context.Context, tenant string, incarnation uint64, all []Metadata) error
}

// Metadata describes a metric family. Type is Prometheus' name of the type.
type Metadata struct {
	Family, Type, Help, Unit string
}
