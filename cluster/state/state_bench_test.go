package state

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"runtime"
	"testing"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// large builds the state of a cluster with many nodes and tenants. Each tenant has
// limits and a token.
func large(b *testing.B, nodes, tenants int) *State {
	b.Helper()
	init := initCommand("node-0", 3)
	init.Slots = DefaultSlots
	set := DefaultSettings()
	set.MaxTenants = maxMaxTenants
	init.Settings = set
	s, res := EmptyState().Apply(1, withTime(command(init), testTime))
	rev := uint64(1)
	do := func(cmd *clusterpb.Command) {
		rev++
		if s, res = s.Apply(rev, withTime(cmd, testTime)); res.Refusal != nil {
			b.Fatal(res.Refusal)
		}
	}
	for i := 1; i < nodes; i++ {
		name := fmt.Sprintf("node-%d", i)
		do(command(nodeToken("join-"+name, testTime+hour)))
		do(command(joining(name, name, false)))
		do(command(&clusterpb.ActivateMember{Name: name}))
	}
	retention, series := 15*Day, int64(1_000_000)
	for i := range tenants {
		id := fmt.Sprintf("tenant-%d", i)
		do(command(&clusterpb.PutTenant{Id: id, Spec: &clusterpb.TenantSpec{
			RetentionMs: &retention, Limits: &clusterpb.Limits{ActiveSeries: &series},
		}}))
		do(command(&clusterpb.CreateTenantToken{Tenant: id, Token: &clusterpb.TenantToken{
			Id: "token", Hash: binary.BigEndian.AppendUint64(make([]byte, 24, 32), uint64(i)),
		}}))
	}
	return s
}

// BenchmarkApplyPutTenant measures a change of one tenant, which must not depend on the
// number of tenants.
func BenchmarkApplyPutTenant(b *testing.B) {
	for _, tenants := range []int{100, 10_000, 100_000} {
		b.Run(fmt.Sprintf("tenants=%d", tenants), func(b *testing.B) {
			s := large(b, 1, tenants)
			b.ReportAllocs()
			i := 0
			for b.Loop() {
				cmd := command(&clusterpb.PutTenant{Id: fmt.Sprintf("tenant-%d", i%tenants), State: clusterpb.TenantState_TENANT_SUSPENDED})
				s, _ = s.Apply(s.Revision()+1, withTime(cmd, testTime))
				i++
			}
		})
	}
}

// BenchmarkPutRing measures a ring change, which recomputes the ring assignment of every tenant.
func BenchmarkPutRing(b *testing.B) {
	s := large(b, 3, 100_000)
	b.ReportAllocs()
	for b.Loop() {
		cmd := command(&clusterpb.PutRing{Name: "hard", Tenants: []string{"tenant-1", "team-*"}, ReplicationFactor: 2})
		s.PlanPlacement(cmd)
		s, _ = s.Apply(s.Revision()+1, withTime(cmd, testTime))
	}
}

func BenchmarkSnapshot(b *testing.B) {
	s := large(b, 1000, 100_000)
	var buf bytes.Buffer
	if _, err := s.WriteTo(&buf); err != nil {
		b.Fatal(err)
	}
	b.Run("write", func(b *testing.B) {
		b.ReportAllocs()
		b.SetBytes(int64(buf.Len()))
		for b.Loop() {
			if _, err := s.WriteTo(io.Discard); err != nil {
				b.Fatal(err)
			}
		}
	})
	b.Run("restore", func(b *testing.B) {
		b.ReportAllocs()
		b.SetBytes(int64(buf.Len()))
		for b.Loop() {
			if _, err := ReadState(bytes.NewReader(buf.Bytes())); err != nil {
				b.Fatal(err)
			}
		}
	})
}

// BenchmarkFootprint measures the memory of a state with 1,000 nodes and 100,000 tenants,
// MiB.
func BenchmarkFootprint(b *testing.B) {
	for b.Loop() {
		before := heapInUse()
		s := large(b, 1000, 100_000)
		b.ReportMetric(float64(heapInUse()-before)/(1<<20), "MiB")
		runtime.KeepAlive(s)
	}
}

// heapInUse returns the live heap size in bytes after garbage collection.
func heapInUse() int64 {
	runtime.GC()
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}
