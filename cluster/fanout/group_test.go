package fanout

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"

	"github.com/muster-metrics/muster/cluster/state/statetest"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
)

type greeting struct{ Name string }

// serve runs the report service of a member, and returns a function that dials it.
func serve(t *testing.T, name string, prepare func(*Group)) func(context.Context) (*grpc.ClientConn, error) {
	g := New(Config{Self: name})
	prepare(g)
	srv := grpc.NewServer()
	g.Register(srv)
	conn := apitest.Serve(t, srv)
	return func(context.Context) (*grpc.ClientConn, error) { return conn, nil }
}

func hello(of string) func(*Group) {
	return func(g *Group) {
		Handle(g, "hello", func(_ context.Context, q greeting) (greeting, error) { return greeting{of + " greets " + q.Name}, nil })
	}
}

func TestAskAllMergesAnswersAndNamesWhoIsMissing(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		c := statetest.New(t, time.Now, nil)
		for _, name := range []string{"n2", "n3", "n4", "n5"} {
			c.Join(name)
		}
		dial := map[string]func(context.Context) (*grpc.ClientConn, error){
			"n2": serve(t, "n2", hello("n2")),
			"n3": serve(t, "n3", func(*Group) {}), // simulates an older release that does not support the report
			"n5": func(context.Context) (*grpc.ClientConn, error) { return nil, errors.New("refused") },
		}
		g := New(Config{
			Self: "n1", State: c.State,
			Health: func() []*clusterpb.Health {
				var all []*clusterpb.Health
				for name, ms := range map[string]int64{"n1": 0, "n2": 30, "n3": 30, "n4": 60_000, "n5": 30} {
					all = append(all, &clusterpb.Health{Report: &clusterpb.Report{Node: name}, LastContactMs: ms})
				}
				return all
			},
			Dial: func(ctx context.Context, node string) (*grpc.ClientConn, error) { return dial[node](ctx) },
		})
		question := Handle(g, "hello", func(_ context.Context, q greeting) (greeting, error) { return greeting{"n1 greets " + q.Name}, nil })

		answers, missing := question.DoAll(t.Context(), greeting{"you"})
		require.Equal(t, []Response[greeting]{{"n1", greeting{"n1 greets you"}}, {"n2", greeting{"n2 greets you"}}}, answers)
		require.Equal(t, []string{"n3", "n4", "n5"}, missing)
	})
}

func TestMembersShareAList(t *testing.T) {
	c := statetest.New(t, time.Now, nil)
	c.Join("n2")
	g := New(Config{Self: "n1", State: c.State, Health: func() []*clusterpb.Health {
		return []*clusterpb.Health{{Report: &clusterpb.Report{Node: "n2"}}}
	}})
	require.Equal(t, 50, g.Share(100, 10))
	require.Equal(t, 60, g.Share(100, 60))
}
