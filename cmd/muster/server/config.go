package server

import (
	"log/slog"
	"os"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/muster-metrics/muster/cluster/timing"
	"github.com/muster-metrics/muster/tsdb/oslimit"
)

// Config is what the flags of `muster server` say.
type Config struct {
	DataDir, Name, Zone string
	Advertise           string // host under which other nodes reach this one
	AdvertisePort       string // their port for the member door; "": the one on which it listens
	// Write, HTTP, GRPC and Peer are the addresses of the write, operator, store and
	// member door.
	Write, HTTP, GRPC, Peer string
	OTLP                    string // address for OTLP over gRPC; "": it is not served

	Bucket          []byte // Thanos' YAML; empty: no block is shipped
	BucketSource    string // of Bucket, for errors: the flag, and its file
	BlockDuration   time.Duration
	QuorumTimeout   time.Duration
	MaxRequestBytes int64
	MaxDecodedBytes int64
	MemoryBudget    int64 // bytes; 0: unlimited
	TenantHeader    string
	WebConfig       string // file; empty: the write door speaks plain HTTP
	StoreTLS        StoreTLS
	Tracing         *tracingConfig // nil: no traces

	// Init creates a cluster at the first start. Join are addresses of members to join one
	// through, with the token in JoinTokenFile or the secret in SecretFile.
	Init                      bool
	Join                      []string
	JoinTokenFile, SecretFile string
	// Expect is how many nodes with the secret create a cluster together if there is none;
	// 0: this node creates none.
	Expect int

	Version string // of this binary
	Log     *slog.Logger
	// Reload makes the node read its configuration files again; nil: never.
	Reload <-chan os.Signal
	// Collectors are metrics of the process that the node exports with its own.
	Collectors []prometheus.Collector

	// The rest makes tests faster. Zero values are for production.

	Timing           timing.Timing // of Raft and heartbeats
	PreviousViewWait time.Duration // how long writes may still use the slot table before a change
	RepairSettle     time.Duration // see repair.Config
	EvictMoved       EvictMovedConfig
	Purge            PurgeConfig
	ChunkFileBytes   int64           // see tsdb.Config
	ProcessLimits    *oslimit.Limits // shared by the nodes of one process
}
