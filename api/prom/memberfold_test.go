package prom

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/muster-metrics/muster/cluster/read"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cluster/state/statetest"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
	"github.com/muster-metrics/muster/tsdb"
)

// sumOfFoldable is the result of sum(m) after writeFoldable.
const sumOfFoldable = `"7800"`

// foldPlace runs an instant query, and returns its complete result and where it was folded: "members", "fallback" or "".
func (m *member) foldPlace(expr string) (result, place string) {
	m.cluster.t.Helper()
	m.api.metrics.foldFallbacks.Reset()
	before := testutil.ToFloat64(m.api.metrics.memberFolds)
	result = m.query("a", expr).requireComplete(m.cluster.t)
	if testutil.ToFloat64(m.api.metrics.memberFolds) > before {
		return result, "members"
	}
	if testutil.ToFloat64(m.api.metrics.foldFallbacks.WithLabelValues("members")) > 0 {
		return result, "fallback"
	}
	return result, ""
}

func (m *member) requireSum(want, place string) {
	m.cluster.t.Helper()
	result, got := m.foldPlace("sum(m)")
	require.Contains(m.cluster.t, result, want)
	require.Equal(m.cluster.t, place, got)
}

func newFoldingCluster(t *testing.T, nodes int, change ...func(*Config)) (*testCluster, tsdb.Key) {
	b := newTestCluster(t, nodes, 3, append(change, foldOnMembers)...)
	key := b.AddTenant("a")
	b.writeFoldable(key, "__name__", "m")
	return b, key
}

// pausedFold calls a function after a member has sent its digests. Its error ends the call.
type pausedFold struct {
	*read.Reader
	between func(context.Context) error
}

type pausedStream struct {
	grpc.BidiStreamingServer[peerpb.FoldRequest, peerpb.FoldResponse]
	between  func(context.Context) error
	received int
	err      error
}

func (s *pausedStream) Recv() (*peerpb.FoldRequest, error) {
	s.received++
	if s.received == 2 {
		s.err = s.between(s.Context())
	}
	if s.err != nil {
		return nil, s.err
	}
	return s.BidiStreamingServer.Recv()
}

func (p pausedFold) Fold(stream grpc.BidiStreamingServer[peerpb.FoldRequest, peerpb.FoldResponse]) error {
	paused := &pausedStream{BidiStreamingServer: stream, between: p.between}
	err := p.Reader.Fold(paused)
	if paused.err != nil {
		return paused.err
	}
	return err
}

func (m *member) betweenRounds(f func(context.Context) error) { m.serve(pausedFold{m.reader, f}) }

func hang(ctx context.Context) error {
	<-ctx.Done()
	return ctx.Err()
}

func TestOnlyLargeSelectorsAreFoldedOnTheMembersOfANewCluster(t *testing.T) {
	for version, want := range map[uint32]string{uint32(state.Folding) - 1: "", uint32(state.Folding): "members"} {
		testkit.Bubble(t, func(t *testing.T) {
			b := newTestClusterOf(t, statetest.NewAt(t, version, func() time.Time { return base.Add(-time.Hour) }, nil), 3, 3)
			key := b.AddTenant("a")
			var all []apitest.Series
			for i := range minSharedChunks {
				ls := labels.FromStrings("__name__", "m", "i", fmt.Sprint(i))
				all = append(all, apitest.Series{Labels: ls, Samples: []apitest.Sample{{T: ms(0), V: 1}}})
			}
			for _, m := range b.members {
				m.Write(key, all...)
			}
			b.members[0].requireSum(`"2000"`, want)
			result, place := b.members[0].foldPlace(`sum(m{i!="7"})`)
			require.Contains(t, result, `"1999"`)
			require.Empty(t, place)
		})
	}
}

func TestAFoldGoesOnWithoutAMemberAsASelectDoes(t *testing.T) {
	const timeout = 20 * time.Second
	for name, c := range map[string]struct {
		fault func(*member)
		place string
		delay time.Duration
	}{
		"stopped":             {func(m *member) { m.Stop() }, "members", 0},
		"hung":                {func(m *member) { m.Hang() }, "members", timeout},
		"hung between rounds": {func(m *member) { m.betweenRounds(hang) }, "fallback", timeout},
		"failed between rounds": {func(m *member) {
			m.betweenRounds(func(context.Context) error { return status.Error(codes.Unavailable, "gone") })
		}, "fallback", 0},
	} {
		testkit.Bubble(t, func(t *testing.T) {
			b, _ := newFoldingCluster(t, 3)
			c.fault(b.members[2])
			start := time.Now()
			b.members[0].requireSum(sumOfFoldable, c.place)
			require.Equal(t, c.delay, time.Since(start).Round(time.Second), name)

			b.members[1].Stop()
			b.members[0].query("a", "sum(m)").requireIncomplete(t)
		})
	}
}

func TestTheFoldsOfAQueryWaitOnceForAMemberThatHangsBetweenRounds(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b, _ := newFoldingCluster(t, 3)
		b.members[2].betweenRounds(hang)
		start := time.Now()
		result, place := b.members[0].foldPlace("sum(m) + count(m) + max(m)")
		require.Contains(t, result, `"8230"`)
		require.Equal(t, "members", place)
		require.Equal(t, 20*time.Second, time.Since(start).Round(time.Second))
	})
}

func TestAFoldDoesNotWaitForASlowMemberInItsSecondRound(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b, _ := newFoldingCluster(t, 3, func(c *Config) { c.Awaited = slowAfter(t, "n3", time.Second) })
		b.members[2].betweenRounds(hang)
		start := time.Now()
		b.members[0].requireSum(sumOfFoldable, "fallback")
		require.Equal(t, time.Second, time.Since(start).Round(time.Second))
	})
}

func TestAFoldHasTheSamplesOfEveryReplica(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b, key := newFoldingCluster(t, 5)
		for i := range 20 { // each replica of a series lacks another sample
			ls := labels.FromStrings("__name__", "gaps", "i", fmt.Sprint(i))
			for k, m := range b.replicas(key, ls) {
				m.write(key, ls, sample{ms(time.Duration(1+k) * time.Minute), 1}, sample{ms(time.Duration(1+(k+1)%3) * time.Minute), 1})
			}
		}
		for _, m := range b.members {
			result, place := m.foldPlace("sum(count_over_time(gaps[5m]))")
			require.Contains(t, result, `"60"`)
			require.Equal(t, "members", place)
		}
	})
}

func TestAFoldCountsVotes(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3, 3, foldOnMembers)
		for _, m := range b.dispute(apitest.Sample{V: 1}, apitest.Sample{V: 2}) {
			require.Contains(t, m.query("a", "sum(m)").requireComplete(t), `"1"`)
		}
	})
}

func TestCancelingAQueryStopsItsFoldOnAllMembers(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b, _ := newFoldingCluster(t, 3)
		b.setBudget(256 << 20)
		b.members[2].Hang() // the second member waits for its verdicts
		ctx, cancel := context.WithCancel(t.Context())
		go b.members[0].api.Tenant("a").ServeHTTP(httptest.NewRecorder(), httptest.NewRequestWithContext(ctx, http.MethodGet, "/api/v1/query?"+instant("sum(m)"), nil))
		time.Sleep(time.Second)
		used, _ := b.members[1].api.cfg.Memory.Used()
		require.Positive(t, used)
		require.Zero(t, b.members[1].reader.ServedFolds(), "waiting takes no core")

		cancel()
		time.Sleep(time.Second)
		for _, m := range b.members {
			used, _ := m.api.cfg.Memory.Used()
			require.Zero(t, used, m.Name)
		}
	})
}

// stalledFold holds up a member's results until a channel is closed.
type stalledFold struct {
	*read.Reader
	resume <-chan struct{}
}

type stalledStream struct {
	grpc.BidiStreamingServer[peerpb.FoldRequest, peerpb.FoldResponse]
	resume <-chan struct{}
}

func (s stalledStream) Send(resp *peerpb.FoldResponse) error {
	if len(resp.Rows) > 0 {
		<-s.resume
	}
	return s.BidiStreamingServer.Send(resp)
}

func (s stalledFold) Fold(stream grpc.BidiStreamingServer[peerpb.FoldRequest, peerpb.FoldResponse]) error {
	return s.Reader.Fold(stalledStream{stream, s.resume})
}

func TestAMemberServesAtMostAsManyFoldsAsQueries(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b, _ := newFoldingCluster(t, 3)
		settings := state.DefaultSettings()
		settings.QueryConcurrency = new(int64(1))
		b.Apply(&clusterpb.PutSettings{Settings: settings})
		b.members[1].requireSum(sumOfFoldable, "members")

		resume, done := make(chan struct{}), make(chan reply)
		b.members[2].serve(stalledFold{b.members[2].reader, resume})
		go func() { done <- b.members[0].query("a", "sum(m)") }()
		time.Sleep(time.Second)
		require.Equal(t, 1, b.members[2].reader.ServedFolds())
		b.members[1].requireSum(sumOfFoldable, "fallback")

		close(resume)
		require.Contains(t, (<-done).requireComplete(t), sumOfFoldable)
		b.members[1].requireSum(sumOfFoldable, "members")
	})
}

func TestAMemberWithoutMemoryForAFoldStillAnswersTheSelect(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b, _ := newFoldingCluster(t, 3)
		b.members[1].Stop()
		b.members[2].reader.LimitMemory(fixedMemory(16 << 20))
		form := fmt.Sprintf("query=sum by (i) (m)&start=%d&end=%d&step=0.03", ms(5*time.Minute)/1000, base.Unix())
		got, _ := b.members[0].summarised(b.members[0].api.Tenant("a"), "query_range", strings.ReplaceAll(form, " ", "+"))
		got.requireComplete(t)
		require.Positive(t, testutil.ToFloat64(b.members[0].api.metrics.foldFallbacks.WithLabelValues("members")))
	})
}
