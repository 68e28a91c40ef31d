package prom

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/exemplar"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
	"github.com/muster-metrics/muster/tsdb"
)

// slow is an empty store that takes a long time to answer.
type slow struct{ takes atomic.Int64 }

func (s *slow) ChunkQuerier(tsdb.Key, int64, int64) (storage.ChunkQuerier, error) {
	time.Sleep(time.Duration(s.takes.Load()))
	return storage.NoopChunkedQuerier(), nil
}

func (s *slow) RepairQuerier(key tsdb.Key, mint, maxt int64) (storage.ChunkQuerier, error) {
	return s.ChunkQuerier(key, mint, maxt)
}

func (s *slow) Status(tsdb.Key) tsdb.Status { return tsdb.Status{Replayed: true} }

func (s *slow) Exemplars(context.Context, tsdb.Key, int64, int64, ...[]*labels.Matcher) ([]exemplar.QueryResult, error) {
	return nil, nil
}

func (s *slow) Metadata(context.Context, tsdb.Key) ([]tsdb.Metadata, error) { return nil, nil }

// memberBehind makes a client whose member n2 is behind conn.
func memberBehind(conn *grpc.ClientConn) *memberClient {
	return &memberClient{
		self: "n1", timeout: 10 * time.Second, now: time.Now,
		dial: func(context.Context, string) (*grpc.ClientConn, error) { return conn, nil },
	}
}

// reads are all requests that members send each other.
var reads = map[string]func(ctx context.Context, m *memberClient) error{
	"select": func(ctx context.Context, m *memberClient) error {
		return m.selectSeries(ctx, "n2", &peerpb.SelectRequest{}, func(*selectResponse) error { return nil })
	},
	"exemplars": func(ctx context.Context, m *memberClient) error {
		return m.askExemplars(ctx, "n2", &peerpb.ExemplarsRequest{}, func(*peerpb.ExemplarsResponse) error { return nil })
	},
	"names": func(ctx context.Context, m *memberClient) error {
		_, err := m.askLabels(ctx, "n2", &peerpb.LabelsRequest{})
		return err
	},
	"values": func(ctx context.Context, m *memberClient) error {
		_, err := m.askLabels(ctx, "n2", &peerpb.LabelsRequest{Name: "a"})
		return err
	},
	"metadata": func(ctx context.Context, m *memberClient) error {
		_, err := m.askMetadata(ctx, "n2", &peerpb.MetadataRequest{})
		return err
	},
}

// TestASlowReadDoesNotShortenTheNextTimeout checks that a member that works slowly does not
// count as hung.
func TestASlowReadDoesNotShortenTheNextTimeout(t *testing.T) {
	for name, read := range reads {
		t.Run(name, func(t *testing.T) {
			testkit.Bubble(t, func(t *testing.T) {
				data := &slow{}
				srv := grpc.NewServer(grpc.WaitForHandlers(true))
				NewReader([16]byte{2}, state.EmptyState, data, nil).Register(srv)
				m := memberBehind(apitest.Serve(t, srv))
				data.takes.Store(int64(time.Minute))
				require.ErrorIs(t, read(t.Context(), m), errSilent)
				data.takes.Store(int64(8 * time.Second))
				for range 3 {
					require.NoError(t, read(t.Context(), m))
				}
			})
		})
	}
}

// TestAHungMemberSlowsOneReadDown checks that later reads wait only a tenth of the time.
func TestAHungMemberSlowsOneReadDown(t *testing.T) {
	for name, read := range reads {
		t.Run(name, func(t *testing.T) {
			testkit.Bubble(t, func(t *testing.T) {
				m := memberBehind(apitest.Connect(t, testkit.Listen(t).Addr().String()))
				for _, want := range []time.Duration{10 * time.Second, time.Second, time.Second} {
					began := time.Now()
					if err := read(t.Context(), m); !errors.Is(err, errSilent) || time.Since(began) != want {
						t.Errorf("%v after %s, want %s", err, time.Since(began), want)
					}
				}
			})
		})
	}
}
