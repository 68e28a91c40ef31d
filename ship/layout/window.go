package layout

import (
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/blockdir"
)

// Window is a tenant's time range [MinTime, MaxTime) in Unix milliseconds. Both ends are multiples of
// the block duration of the node that created it.
type Window struct {
	Tenant      string `json:"tenant"`
	Incarnation uint64 `json:"incarnation"`
	MinTime     int64  `json:"min_time"`
	MaxTime     int64  `json:"max_time"`
}

// Key returns the tenant and its incarnation.
func (w Window) Key() tsdb.Key { return tsdb.Key{Tenant: w.Tenant, Incarnation: w.Incarnation} }

// Overlaps reports whether the window shares time with the range from mint to the exclusive maxt.
func (w Window) Overlaps(mint, maxt int64) bool { return w.MinTime < maxt && mint < w.MaxTime }

// A block that is longer than a build's window votes in that window, and is shipped part by part. Replicas may therefore
// merge their blocks differently. After a loss, only the affected windows wait again, so that the audit can compare the
// upload with the lost block.

// Part is a time range [MinTime, MaxTime) of a local block, in Unix milliseconds.
type Part struct {
	MinTime int64 `json:"min_time"`
	MaxTime int64 `json:"max_time"`
}

// Contains reports whether the window includes all of a part.
func (w Window) Contains(p Part) bool { return w.MinTime <= p.MinTime && p.MaxTime <= w.MaxTime }

// PartOf returns a block's whole time range.
func PartOf(b blockdir.Block) Part { return Part{b.MinTime, b.MaxTime} }
