package server

import (
	"log/slog"
	"os"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/thanos-io/objstore"

	"github.com/muster-metrics/muster/api/history"
	"github.com/muster-metrics/muster/api/prom"
	"github.com/muster-metrics/muster/api/tenancy"
	"github.com/muster-metrics/muster/api/tlsconfig"
	"github.com/muster-metrics/muster/cluster/ruler/notify"
	"github.com/muster-metrics/muster/cluster/timing"
	"github.com/muster-metrics/muster/cmd/muster/server/evictmoved"
	"github.com/muster-metrics/muster/cmd/muster/server/tracing"
	"github.com/muster-metrics/muster/ship/cleaner"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/oslimit"
)

// MinMemory is the smallest memory budget that a node can work with.
const MinMemory = 128 << 20

type (
	// StoreTLS configures TLS on the store port.
	StoreTLS = tlsconfig.Store
	// EvictMovedConfig controls when series that have moved to other nodes are evicted from memory.
	EvictMovedConfig = evictmoved.Schedule
	// StoreGatewayConfig configures the Store Gateways through which queries read the bucket.
	StoreGatewayConfig = history.Config
	// PurgeConfig controls how often the bucket blocks of deleted tenants are marked for deletion.
	PurgeConfig = cleaner.Schedule
)

// Config holds the settings from the flags of `muster server`.
type Config struct {
	DataDir, Name, Zone string
	Advertise           string // host at which other nodes reach this node
	AdvertisePort       string // member port that other nodes dial; "" means the listening port
	// Write, HTTP, GRPC and Peer are the listen addresses of the write, operator, store and member
	// ports.
	Write, HTTP, GRPC, Peer string
	OTLP                    string // listen address for OTLP over gRPC; "" disables it

	Bucket           []byte // Thanos objstore YAML; empty disables uploads
	BucketSource     string // names the flag and file that supplied the bucket configuration, for error messages
	BlockDuration    time.Duration
	RetentionBytes   int64 // size limit of the tenants' directories; 0 means unlimited
	BucketCacheBytes int64 // 0 selects the default
	QuorumTimeout    time.Duration
	SlowQuery        time.Duration // duration above which a query is logged; 0 disables the log
	MaxRequestBytes  int64
	MaxDecodedBytes  int64
	MemoryBudget     int64 // the node's memory budget in bytes; 0 means unlimited
	TenantHeader     string
	WebConfig        string          // path of the web configuration; "" selects the node's certificate
	CORSOrigins      tenancy.Origins // web pages that may query the write port
	TrustedNetworks  []string        // for a new or upgraded cluster; nil selects the default
	StoreTLS         StoreTLS
	StoreGateway     StoreGatewayConfig // no gateway is used if it has no addresses
	Tracing          *tracing.Config    // nil disables tracing

	// Alertmanagers receive the alerts of the tenants' rules.
	Alertmanagers notify.Alertmanagers
	// ReadAlertmanagers reads their configuration file again. It is nil if there is no file.
	ReadAlertmanagers func() (notify.Alertmanagers, error)

	// Init makes the node create a cluster on its first start. Join lists the addresses of members
	// through which the node joins an existing cluster, using the token in JoinTokenFile or the
	// secret in SecretFile.
	Init                      bool
	Join                      []string
	JoinTokenFile, SecretFile string
	// InitSingle gives the cluster that Init creates replication factor 1 and header authentication.
	InitSingle bool
	// Expect is the number of nodes with the same cluster secret that must find each other before
	// they create a new cluster. If it is 0, this node never creates a cluster that way.
	Expect int

	Version string // release version of this binary
	Log     *slog.Logger
	// Reload delivers the signals that make the node reload its configuration files. It may be nil.
	Reload <-chan os.Signal
	// Collectors are additional process metrics to register with the node's metrics.
	Collectors []prometheus.Collector

	// The remaining fields speed up tests. Production uses their zero values.

	Timing           timing.Timing // Raft and heartbeat intervals
	PreviousViewWait time.Duration // how long writes may keep using the previous assignment of slots to stores after it changes
	RepairSettle     time.Duration // how long repair waits after the last missed sample before fetching; see repair.Config
	EvictMoved       EvictMovedConfig
	Summaries        prom.SummaryLimits
	FoldsAll         bool // see prom.Config
	FoldsOnMembers   bool // likewise
	Purge            PurgeConfig
	Merges           tsdb.MergeSchedule
	ChunkFileBytes   int64           // size of the chunk files of a block; see tsdb.Config
	BallastBytes     int64           // disk space reserved for Raft; see cluster.Config
	ProcessLimits    *oslimit.Limits // OS resource limits shared by all nodes in one process
	// MemoryInUse replaces the write path's measurement of memory use; see admit.Config.
	MemoryInUse func(collect bool) int64
	// Collections replaces the number of garbage collections, after each of which MemoryInUse is current.
	Collections func() uint64
	// SeriesBytes enlarges the estimate of a tenant's memory; see tsdb.Config.
	SeriesBytes func(tenant string) int64
	// BootID and Fsync simulate power cuts; see tsdb.Config.
	BootID string
	Fsync  func(path string) error
	// WrapBucket simulates faults of the bucket.
	WrapBucket func(objstore.Bucket) objstore.Bucket
}
