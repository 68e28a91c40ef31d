package read

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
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

// slowStore is an empty store that takes a configurable time to open a querier.
type slowStore struct{ takes atomic.Int64 }

func (s *slowStore) ChunkQuerier(tsdb.Key, int64, int64) (storage.ChunkQuerier, error) {
	time.Sleep(time.Duration(s.takes.Load()))
	return storage.NoopChunkedQuerier(), nil
}

func (s *slowStore) RepairQuerier(key tsdb.Key, mint, maxt int64) (storage.ChunkQuerier, error) {
	return s.ChunkQuerier(key, mint, maxt)
}

func (s *slowStore) Status(tsdb.Key) tsdb.Status { return tsdb.Status{Replayed: true} }

func (s *slowStore) Exemplars(context.Context, tsdb.Key, int64, int64, ...[]*labels.Matcher) ([]exemplar.QueryResult, error) {
	return nil, nil
}

func (s *slowStore) Stamps(tsdb.Key, int64, int64) ([]tsdb.Stamp, error) { return nil, nil }

func (s *slowStore) Metadata(context.Context, tsdb.Key) ([]tsdb.Metadata, error) { return nil, nil }

// memberBehind returns a client that reaches member n2 through conn.
func memberBehind(conn *grpc.ClientConn) *Client {
	return &Client{
		Self: "n1", Timeout: 10 * time.Second, Now: time.Now,
		Dial: func(context.Context, string) (*grpc.ClientConn, error) { return conn, nil },
	}
}

// reads has one entry for each kind of read request that members send to each other.
var reads = map[string]func(ctx context.Context, m *Client) error{
	"select": func(ctx context.Context, m *Client) error {
		return m.SelectSeries(ctx, "n2", &peerpb.SelectRequest{}, func(*EncodedResponse) error { return nil })
	},
	"exemplars": func(ctx context.Context, m *Client) error {
		return m.FetchExemplars(ctx, "n2", &peerpb.ExemplarsRequest{}, nil, func(*peerpb.ExemplarsResponse) error { return nil })
	},
	"names": func(ctx context.Context, m *Client) error {
		_, err := m.FetchLabels(ctx, "n2", &peerpb.LabelsRequest{}, nil)
		return err
	},
	"values": func(ctx context.Context, m *Client) error {
		_, err := m.FetchLabels(ctx, "n2", &peerpb.LabelsRequest{Name: "a"}, nil)
		return err
	},
	"metadata": func(ctx context.Context, m *Client) error {
		_, err := m.FetchMetadata(ctx, "n2", &peerpb.MetadataRequest{})
		return err
	},
}

// TestASlowReadDoesNotShortenTheNextTimeout checks that a member that works slowly does not
// count as hung.
func TestASlowReadDoesNotShortenTheNextTimeout(t *testing.T) {
	for name, read := range reads {
		t.Run(name, func(t *testing.T) {
			testkit.Bubble(t, func(t *testing.T) {
				data := &slowStore{}
				srv := grpc.NewServer(grpc.WaitForHandlers(true))
				NewReader([16]byte{2}, state.EmptyState, data, nil).Register(srv)
				m := memberBehind(apitest.Serve(t, srv))
				data.takes.Store(int64(time.Minute))
				require.ErrorIs(t, read(t.Context(), m), errMemberTimeout)
				data.takes.Store(int64(8 * time.Second))
				for range 3 {
					require.NoError(t, read(t.Context(), m))
				}
			})
		})
	}
}

// TestAHungMemberSlowsOneReadDown checks that after one timeout, later reads wait only a tenth as
// long for that member.
func TestAHungMemberSlowsOneReadDown(t *testing.T) {
	for name, read := range reads {
		t.Run(name, func(t *testing.T) {
			testkit.Bubble(t, func(t *testing.T) {
				m := memberBehind(apitest.Connect(t, testkit.Listen(t).Addr().String()))
				for _, want := range []time.Duration{10 * time.Second, time.Second, time.Second} {
					began := time.Now()
					if err := read(t.Context(), m); !errors.Is(err, errMemberTimeout) || time.Since(began) != want {
						t.Errorf("%v after %s, want %s", err, time.Since(began), want)
					}
				}
			})
		})
	}
}

func TestAMemberGetsTimeToReceiveFingerprints(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := &Client{Timeout: 10 * time.Second, Now: time.Now, Dial: func(ctx context.Context, _ string) (*grpc.ClientConn, error) {
			<-ctx.Done()
			return nil, ctx.Err()
		}}
		for _, want := range []time.Duration{22 * time.Second, time.Second} { // after a timeout, a member gets no extra time to receive the chunk fingerprints in a large request
			began := time.Now()
			require.ErrorIs(t, m.SelectSeries(t.Context(), "n2", &peerpb.SelectRequest{Known: make([]byte, 12<<20)}, nil), errMemberTimeout)
			require.Equal(t, want, time.Since(began))
		}
	})
}
