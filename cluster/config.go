package cluster

import (
	"context"
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/muster-metrics/muster/cluster/backup"
	"github.com/muster-metrics/muster/cluster/door"
	"github.com/muster-metrics/muster/cluster/timing"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// Config holds the settings from a node's flags. All other settings are part of the control state.
type Config struct {
	// Dir is the data directory. The Node manages its raft/ and pki/ subdirectories.
	Dir string
	// Name of the node. It cannot change while the node is a member.
	Name string
	Zone string
	// Advertise returns the host:port at which other members reach this node's member port.
	Advertise func() string
	// Hints are host:port addresses at which a member may be listening. They let the node find its
	// cluster after all addresses have changed.
	Hints []string
	// HTTPAddress, WriteAddress and StoreAddress return host:port addresses to show to operators.
	// If a function is nil, that address is not shown.
	HTTPAddress, WriteAddress, StoreAddress func() string
	// StoreID is the random id of the data directory.
	StoreID [16]byte
	// Door is the member port. It must be listening when Open is called. The node does not close
	// it.
	Door *door.Door
	// Local is the component that stores this node's samples. If it is nil, the node has no
	// samples, and its heartbeats report each control state revision as in use as soon as it is
	// applied.
	Local Local
	// NewestSample returns the timestamp of the newest sample that this node has stored, or 0. It may be nil.
	NewestSample func() int64
	// InitialNetworks are the trusted networks of a cluster that this node creates. Nil selects the default.
	InitialNetworks []string
	// UpgradeNetworks collects the public networks that a raise to cluster version 11 must trust. It may be nil.
	UpgradeNetworks func(context.Context) ([]string, error)
	// DiskStall returns the age of the oldest unfinished operation on the samples' disk. It may be nil.
	DiskStall func() time.Duration
	// Clock is this node's wall clock, which is compared with the other members' clocks. Default
	// time.Now.
	Clock   func() time.Time
	Log     *slog.Logger
	Reg     prometheus.Registerer
	Version string
	// Snapshots stores snapshots outside of this machine. If it is nil, they are kept only in
	// Dir/snapshots.
	Snapshots backup.SnapshotStore
	// Ballast is the size in bytes of a file that reserves space on Raft's disk and is deleted when
	// the disk fills up. The default is 64 MiB; a negative value disables the file.
	Ballast int64
	Timing  timing.Timing
}

// Local is the interface to the component of this process that stores samples.
type Local interface {
	// Report fills in the storage fields of a heartbeat report: the control state revision that is
	// in use (Announced), the series and sample counts, disk usage and readiness. It must not
	// block.
	Report(r *clusterpb.Report)
}

// GapDeclarer is an optional interface of the sample storage (Local) for recording a time range in
// which this node may be missing samples.
type GapDeclarer interface {
	// DeclareGap durably records that samples may be missing in a time range. The range starts at
	// the since parameter and ends at the until parameter or now, whichever is later.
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

// member returns this node's member entry according to its configuration.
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
