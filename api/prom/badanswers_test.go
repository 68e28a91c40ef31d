package prom

import (
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"

	"github.com/muster-metrics/muster/cluster/read"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/tsdb"
)

// truncatingReader is a Read service whose responses omit the final list of the stores that were
// read.
type truncatingReader struct {
	peerpb.UnimplementedReadServer
	from *read.Reader
}

func (c truncatingReader) Select(req *peerpb.SelectRequest, s grpc.ServerStreamingServer[peerpb.SelectResponse]) error {
	return c.from.Select(req, hookedStream{s, func(r *peerpb.SelectResponse) error {
		r.Provenance = nil
		return s.Send(r)
	}})
}

// invalidReader is a Read service that sends invalid series.
type invalidReader struct {
	peerpb.UnimplementedReadServer
	series []*peerpb.Series
	id     []byte
}

func (l invalidReader) Select(_ *peerpb.SelectRequest, s grpc.ServerStreamingServer[peerpb.SelectResponse]) error {
	return s.Send(&peerpb.SelectResponse{Series: l.series, Provenance: &peerpb.Provenance{
		Stores: []*peerpb.StoreAnswer{{Store: l.id, Replayed: true}},
	}})
}

func TestAnswersThatDoNotCount(t *testing.T) {
	testkit.Long(t)
	name := func(s string) []byte { return tsdb.LabelBytes(labels.FromStrings("__name__", s)) }
	for what, spoil := range map[string]func(m *member){
		"cut":             func(m *member) { m.serve(truncatingReader{from: m.reader}) },
		"not replayed":    func(m *member) { m.status = func(s tsdb.Status) tsdb.Status { s.Replayed = false; return s } },
		"a gap":           func(m *member) { m.status = gap(ms(2*time.Minute), ms(time.Minute)) },
		"a gap, by slack": func(m *member) { m.status = gap(ms(-time.Hour), ms(-2*time.Hour)) },
		"another store":   func(m *member) { m.serve(invalidReader{id: []byte("somebody else's.")}) },
		"out of order": func(m *member) {
			m.serve(invalidReader{series: []*peerpb.Series{{Labels: name("z")}, {Labels: name("a")}}, id: m.ID[:]})
		},
		"bad labels": func(m *member) {
			m.serve(invalidReader{series: []*peerpb.Series{{Labels: []byte{9, 'a'}}}, id: m.ID[:]})
		},
		"bad chunk": func(m *member) {
			m.serve(invalidReader{series: []*peerpb.Series{{Labels: name("m"), Chunks: []*peerpb.Chunk{{Encoding: 1}}}}, id: m.ID[:]})
		},
	} {
		t.Run(what, func(t *testing.T) {
			testkit.Bubble(t, func(t *testing.T) {
				b := newTestCluster(t, 3, 3)
				load(b, b.AddTenant("a"))
				want := b.members[0].query("a", "sum(m)").requireComplete(t)
				spoil(b.members[1])
				require.Equal(t, want, b.members[0].query("a", "sum(m)").requireComplete(t), "one may be missing")
				b.members[2].Stop()
				require.Contains(t, b.members[0].query("a", "sum(m)").requireIncomplete(t), "missing n2, n3")
			})
		})
	}
}
