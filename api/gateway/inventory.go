package gateway

import (
	"context"
	"math"
	"sync"
	"time"

	"github.com/muster-metrics/muster/proto/infopb"
	"github.com/muster-metrics/muster/proto/storepb"
	"github.com/muster-metrics/muster/ring"
)

// Tenant identifies a tenant's blocks in the bucket.
type Tenant struct {
	ID string
	// Label and ReplicaLabel are the names of the external labels that uploads add.
	Label, ReplicaLabel string
	// Cluster is the replica label's value on the blocks that this cluster builds.
	Cluster string
	// AllClusters includes the blocks that other clusters have built for a tenant with this ID.
	AllClusters bool
	// NotBefore hides the samples and blocks that are older than this time in Unix milliseconds,
	// because they may belong to a deleted tenant with the same ID. 0 hides nothing.
	NotBefore int64
}

// Blocks describes a tenant's blocks, according to each gateway's latest successful poll.
type Blocks struct {
	// Known is false if no gateway of some shard has responded since this node started.
	Known bool
	// All spans the tenant's blocks. Foreign spans the blocks that lack this cluster's replica
	// label, such as imported blocks. Begin is greater than End if there are no such blocks.
	All, Foreign ring.Period
	// OtherCluster is the ID of a cluster whose blocks for this tenant ID are left out, if any.
	OtherCluster string

	starts []int64 // start times of the runs of adjacent blocks, in any order
}

// inventory holds one response of the Info service.
type inventory struct {
	info *infopb.InfoResponse

	once     sync.Once
	byTenant map[string][]blockRun
}

// blockRun is a run of adjacent blocks with equal external labels.
type blockRun struct {
	ring.Period
	replica string
}

// runsOf returns a tenant's runs of blocks. It builds the index on first use, because the label
// names are unknown until the node has joined a cluster; they never change afterwards.
func (v *inventory) runsOf(t Tenant) []blockRun {
	v.once.Do(func() {
		store := v.info.GetStore()
		infos := store.GetTsdbInfos()
		if len(infos) == 0 { // Thanos before 0.32 reports only one time range for all blocks
			for _, set := range v.info.GetLabelSets() {
				infos = append(infos, &infopb.TSDBInfo{Labels: set, MinTime: store.GetMinTime(), MaxTime: store.GetMaxTime()})
			}
		}
		v.byTenant, v.info = map[string][]blockRun{}, nil
		for _, i := range infos {
			if id := valueOf(i.GetLabels().GetLabels(), t.Label); id != "" && i.GetMinTime() < i.GetMaxTime() {
				run := blockRun{ring.Period{Begin: i.GetMinTime(), End: i.GetMaxTime() - 1}, valueOf(i.GetLabels().GetLabels(), t.ReplicaLabel)}
				v.byTenant[id] = append(v.byTenant[id], run)
			}
		}
	})
	return v.byTenant[t.ID]
}

func valueOf(ls []*storepb.Label, name string) string {
	for _, l := range ls {
		if l.GetName() == name {
			return l.GetValue()
		}
	}
	return ""
}

// Blocks returns the time ranges of a tenant's blocks. It sends no request, and so also works while
// the gateways fail. Right after the start, it waits up to a second for the first polls.
func (c *Client) Blocks(ctx context.Context, t Tenant) Blocks {
	none := ring.Period{Begin: math.MaxInt64, End: math.MinInt64}
	b := Blocks{Known: true, All: none, Foreign: none}
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	for _, shard := range c.shards {
		known := false
		for _, e := range shard {
			v := e.latestInventory(ctx)
			if v == nil {
				continue
			}
			known = true
			for _, run := range v.runsOf(t) {
				if t.excludes(run.replica) {
					b.OtherCluster = max(b.OtherCluster, run.replica)
					continue
				}
				b.All, b.starts = span(b.All, run.Period), append(b.starts, run.Begin)
				if run.replica != t.Cluster {
					b.Foreign = span(b.Foreign, run.Period)
				}
			}
		}
		b.Known = b.Known && known
	}
	return b
}

func (e *endpoint) latestInventory(ctx context.Context) *inventory {
	select {
	case <-e.polled:
	case <-ctx.Done():
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.inventory
}

func span(a, b ring.Period) ring.Period {
	return ring.Period{Begin: min(a.Begin, b.Begin), End: max(a.End, b.End)}
}
