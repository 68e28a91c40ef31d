package fanout

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"

	"github.com/muster-metrics/muster/cluster/state/statetest"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// lateFixture is a cluster in which n1 requests reports from n2, and n2 can be made to hang.
type lateFixture struct {
	question Call[greeting, greeting]
	asked    atomic.Int32
	hangs    atomic.Pointer[chan struct{}] // if set, n2 blocks until the channel is closed
}

func newLateFixture(t *testing.T) *lateFixture {
	b := &lateFixture{}
	c := statetest.New(t, time.Now, nil)
	c.Join("n2")
	dial := serve(t, "n2", func(g *Group) {
		Handle(g, "hello", func(ctx context.Context, q greeting) (greeting, error) {
			b.asked.Add(1)
			if disk := b.hangs.Load(); disk != nil {
				<-*disk
			}
			return q, nil
		})
	})
	g := New(Config{
		Self: "n1", State: c.State,
		Health: func() []*clusterpb.Health { return []*clusterpb.Health{{Report: &clusterpb.Report{Node: "n2"}}} },
		Dial:   func(ctx context.Context, _ string) (*grpc.ClientConn, error) { return dial(ctx) },
	})
	b.question = Handle(g, "hello", func(_ context.Context, q greeting) (greeting, error) { return q, nil })
	return b
}

// hang makes n2 hang until the returned function is called.
func (b *lateFixture) hang() (goOn func()) {
	disk := make(chan struct{})
	b.hangs.Store(&disk)
	return func() { b.hangs.Store(nil); close(disk); synctest.Wait() }
}

// report requests a report from all members, and returns the missing members and the elapsed time.
func (b *lateFixture) report(ctx context.Context) (missing []string, took time.Duration) {
	began := time.Now()
	_, missing = b.question.DoAll(ctx, greeting{"you"})
	return missing, time.Since(began)
}

func TestAMemberThatHangsDelaysOneReport(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newLateFixture(t)
		check := func(wantMissing []string, wantTook time.Duration, wantAsked int32) {
			t.Helper()
			missing, took := b.report(t.Context())
			require.Equal(t, wantMissing, missing)
			require.Equal(t, wantTook, took)
			require.Equal(t, wantAsked, b.asked.Load())
		}
		check(nil, 0, 1)
		goOn := b.hang()
		check([]string{"n2"}, 3*time.Second, 2)
		check([]string{"n2"}, 0, 2)
		goOn()
		check(nil, 0, 3)

		goOn = b.hang()
		defer goOn()
		check([]string{"n2"}, 3*time.Second, 4)
		time.Sleep(lateTime) // let the background wait for the response expire
		synctest.Wait()
		check([]string{"n2"}, 3*time.Second, 5)
		check([]string{"n2"}, 0, 5)
		b.question = b.question.Apart() // the copy that Apart returns has no record of n2's overdue response
		check([]string{"n2"}, 3*time.Second, 6)
	})
}

// A caller that cancels early must not cause members to be marked as overdue and skipped.
func TestNoMemberIsLateForACallerThatLeaves(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newLateFixture(t)
		goOn := b.hang()
		ctx, leave := context.WithTimeout(t.Context(), time.Second)
		defer leave()
		missing, took := b.report(ctx)
		require.Equal(t, []string{"n2"}, missing)
		require.Equal(t, time.Second, took)
		goOn()
		missing, _ = b.report(t.Context())
		require.Empty(t, missing)
	})
}

func TestMembersThatAnswerTogetherKnowEachOther(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newLateFixture(t)
		check := func(wantNodes []string, wantAsked ...[]string) {
			t.Helper()
			var asked [][]string
			answers, _ := b.question.DoTogether(t.Context(), func(answering []string) greeting {
				asked = append(asked, answering)
				return greeting{strings.Join(answering, " and ")}
			})
			var nodes []string
			for _, a := range answers {
				nodes = append(nodes, a.Node)
				require.Equal(t, strings.Join(wantNodes, " and "), a.Body.Name)
			}
			require.Equal(t, wantNodes, nodes)
			require.Equal(t, wantAsked, asked)
		}
		both, one := []string{"n1", "n2"}, []string{"n1"}
		check(both, both)
		goOn := b.hang()
		check(one, both, one)
		check(one, one)
		goOn()
		check(both, one, both)
		check(both, both)
	})
}
