package admin

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/muster-metrics/muster/api/clusterstatus"
	"github.com/muster-metrics/muster/cluster/state/statetest"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// BenchmarkStatus measures the cost of computing the cluster status, which an open console polls
// every two seconds.
func BenchmarkStatus(b *testing.B) {
	for _, size := range []struct{ nodes, slots int }{{5, 4096}, {1000, 16384}} {
		c := statetest.New(b, time.Now, nil)
		healths := []*clusterpb.Health{{Role: "leader", Report: &clusterpb.Report{Node: "n1", Ready: true}}}
		for k := 2; k <= size.nodes; k++ {
			name := fmt.Sprintf("n%d", k)
			c.Join(name)
			healths = append(healths, &clusterpb.Health{Role: "learner", LastContactMs: 500, Report: &clusterpb.Report{Node: name, Ready: true}})
		}
		c.Apply(&clusterpb.PutRing{Name: "large", ReplicationFactor: 3, Slots: uint32(size.slots), Tenants: []string{"team-*"}})
		still := c.State()
		c.Apply(&clusterpb.PutRing{Name: "large", ReplicationFactor: 4, Tenants: []string{"team-*"}})
		for _, of := range []struct {
			name string
			slot bool
		}{{"", false}, {" while slots move", true}} {
			st := still
			if of.slot {
				st = c.State()
			}
			b.Run(fmt.Sprintf("%d nodes%s", size.nodes, of.name), func(b *testing.B) {
				b.ReportAllocs()
				var plans sharedPlans
				began := processorTime(b)
				defer func() { b.ReportMetric(float64(processorTime(b)-began)/float64(b.N), "cpu-ns/op") }()
				for b.Loop() {
					w := httptest.NewRecorder()
					send(w, http.StatusOK, clusterstatus.Judge(clusterstatus.StatusInputs{State: st, Healths: healths, Leader: "n1", Plan: plans.plan, Now: time.Now()}))
					if w.Code != http.StatusOK {
						b.Fatal(w.Body)
					}
				}
			})
		}
	}
}

// processorTime returns this process's CPU time in nanoseconds. Unlike wall time, it is not
// affected by other processes.
func processorTime(b *testing.B) int64 {
	b.Helper()
	var used unix.Rusage
	if err := unix.Getrusage(unix.RUSAGE_SELF, &used); err != nil {
		b.Fatal(err)
	}
	return used.Utime.Nano() + used.Stime.Nano()
}
