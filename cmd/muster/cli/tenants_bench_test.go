package cli

import (
	"fmt"
	"log/slog"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/proto"

	"github.com/muster-metrics/muster/cmd/muster/server"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// BenchmarkCreateTenant measures the CPU time that a node spends on creating one more tenant, for
// several numbers of existing tenants. It covers everything from the proposal until all components
// have been notified.
func BenchmarkCreateTenant(b *testing.B) {
	n := loneNode(b)
	propose := func(cmd *clusterpb.Command) error {
		answer, err := n.Cluster.Propose(b.Context(), cmd)
		if r := answer.GetRefusal(); err == nil && r.GetKind() != clusterpb.Refusal_NONE {
			return fmt.Errorf("refused: %s", r.GetMessage())
		}
		return err
	}
	settings := proto.CloneOf(n.Cluster.State().Settings())
	settings.MaxTenants = 1 << 20
	if err := propose(&clusterpb.Command{Change: &clusterpb.Command_PutSettings{PutSettings: &clusterpb.PutSettings{Settings: settings}}}); err != nil {
		b.Fatal(err)
	}
	made := 0
	create := func() error {
		made++
		put := &clusterpb.PutTenant{Id: fmt.Sprintf("team-%06d", made)}
		return propose(&clusterpb.Command{Change: &clusterpb.Command_PutTenant{PutTenant: put}})
	}
	for _, there := range []int{500, 4000, 10000} {
		b.Run(fmt.Sprintf("there=%d", there), func(b *testing.B) {
			for made < there {
				if err := create(); err != nil {
					b.Fatal(err)
				}
			}
			b.ResetTimer()
			before := cpuTime(b)
			for range b.N {
				if err := create(); err != nil {
					b.Fatal(err)
				}
			}
			b.ReportMetric(float64(cpuTime(b)-before)/float64(b.N), "cpu-ns/op")
		})
	}
}

// cpuTime returns the user and system CPU time that this process has used.
func cpuTime(tb testing.TB) time.Duration {
	tb.Helper()
	var u unix.Rusage
	if err := unix.Getrusage(unix.RUSAGE_SELF, &u); err != nil {
		tb.Fatal(err)
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// loneNode starts a single-node cluster.
func loneNode(tb testing.TB) *server.Node {
	tb.Helper()
	n, err := server.New(server.Config{
		DataDir: tb.TempDir(), Name: "n1", Advertise: "127.0.0.1", Init: true, Version: "test",
		Write: "127.0.0.1:0", HTTP: "127.0.0.1:0", GRPC: "127.0.0.1:0", Peer: "127.0.0.1:0",
		BlockDuration: 2 * time.Hour, Log: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		tb.Fatal(err)
	}
	if err := n.Open(tb.Context()); err != nil {
		tb.Fatal(err)
	}
	var running errgroup.Group
	running.Go(func() error { return n.Run(tb.Context()) })
	tb.Cleanup(func() {
		if err := running.Wait(); err != nil {
			tb.Error(err)
		}
		if err := n.Close(); err != nil {
			tb.Error(err)
		}
	})
	for {
		if _, err := n.Cluster.Barrier(tb.Context()); err == nil && n.Cluster.State().Cluster() != nil {
			return n
		}
		<-time.After(10 * time.Millisecond)
	}
}
