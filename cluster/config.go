package cluster

import (
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/muster-metrics/muster/cluster/backup"
	"github.com/muster-metrics/muster/cluster/door"
	"github.com/muster-metrics/muster/cluster/timing"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// Config is what a node gets from its flags; all other settings are the cluster's.
type Config struct {
	// Dir is the data directory: raft/ and pki/ in it are the node's.
	Dir string
	// Name of the node. It cannot change while the node is a member.
	Name string
	Zone string
	// Advertise is host:port of the member door, as the others reach it.
	Advertise func() string
	// Hints are addresses at which some member may be now, host:port. They help if all
	// addresses have changed.
	Hints []string
	// HTTPAddress, WriteAddress and StoreAddress are shown to people; host:port.
	// nil: not shown.
	HTTPAddress, WriteAddress, StoreAddress func() string
	// StoreID is the random id of the data directory.
	StoreID [16]byte
	// Door is the member door. It listens when Open is called; the node does not close it.
	Door *door.Door
	// Local reports on this node's data. Nil: a node without data, which announces what
	// it has applied.
	Local Local
	// Clock is this node's clock, which is compared with the others'. Default
	// time.Now.
	Clock   func() time.Time
	Log     *slog.Logger
	Reg     prometheus.Registerer
	Version string
	// SnapshotStore keeps snapshots outside of this machine; nil: they are kept in
	// Dir/snapshots only.
	Snapshots backup.SnapshotStore
	// Ballast is reserved on Raft's disk, bytes. Default 64 MiB; negative: none.
	Ballast int64
	Timing  timing.Timing
}

// Local is the part of this process that holds its data.
type Local interface {
	// Report fills announced, series, samples, disk and readiness. It must
	// not block.
	Report(r *clusterpb.Report)
}

// GapDeclarer is a Local that may lack samples since a time.
type GapDeclarer interface {
	// DeclareGap is durable when it returns. The gap ends now, or at until if that is later.
	DeclareGap(since, until time.Time) error
}

func (c Config) withDefaults() Config {
	if c.Log == nil {
		c.Log = slog.New(slog.DiscardHandler)
	}
	if c.Reg == nil {
		c.Reg = prometheus.NewRegistry()
	}
	if c.Clock == nil {
		c.Clock = time.Now
	}
	c.Timing = c.Timing.WithDefaults()
	return c
}

// member is this node as it presents itself.
func (c *Config) member() *clusterpb.Member {
	called := func(f func() string) string {
		if f == nil {
			return ""
		}
		return f()
	}
	return &clusterpb.Member{
		Name: c.Name, Zone: c.Zone, Address: c.Advertise(),
		HttpAddress: called(c.HTTPAddress), WriteAddress: called(c.WriteAddress), StoreAddress: called(c.StoreAddress),
	}
}
