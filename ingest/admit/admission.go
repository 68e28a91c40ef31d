// Package admit implements admission control for writes. It limits the memory and CPUs that writes
// use, and reads and decompresses request bodies within those limits.
package admit

import (
	"cmp"
	"log/slog"
	"runtime"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/muster-metrics/muster/ingest/gate"
	"github.com/muster-metrics/muster/tsdb/memory"
)

// Config limits the resources that writes use on a node. The zero value is valid.
type Config struct {
	// MaxRequestBytes bounds a request body before decompression. Default 32 MiB.
	MaxRequestBytes int64
	// MaxDecodedBytes bounds a request body after decompression. Default 128 MiB.
	MaxDecodedBytes int64
	// InflightBytes limits the decoded bytes of all requests that are being served. The same limit
	// applies separately to shares received from other members. Default 256 MiB; never less than
	// MaxDecodedBytes.
	InflightBytes int64
	// AdmissionWait is how long a request waits for capacity. Default 1s.
	AdmissionWait time.Duration
	// BodyTimeout is how long a body may take to arrive. Default 1m.
	BodyTimeout time.Duration
	// MemoryBudget is how much memory this process may use; 0 disables the checks. It also caps the
	// other limits; see the shares of writes in package memory.
	MemoryBudget int64
	// MemoryInUse returns the bytes of memory that this process uses, after a garbage collection if
	// its argument is true. The default uses the Go runtime's metrics.
	MemoryInUse func(collect bool) int64
	// TransientMemory estimates the part of MemoryInUse that belongs to reads, or to background work such as a
	// compaction. It may be nil.
	TransientMemory func() int64
	// Heads is compacted while memory use is high. It may be nil.
	Heads Compactor
	// ClearCaches is called while memory use is close to refusing writes. It may be nil.
	ClearCaches func()
	// Tenants throttles the tenants that fill the memory. It may be nil.
	Tenants Throttler
	// MinMemoryInterval is a lower bound for the interval of memory checks. Simulations set it to save
	// CPU time.
	MinMemoryInterval time.Duration
}

// WithDefaults returns c with defaults for unset fields, and with its limits capped by the memory
// budget.
func (c Config) WithDefaults() Config {
	c.MaxRequestBytes = c.Within(cmp.Or(c.MaxRequestBytes, 32<<20), memory.WriteRequest)
	c.MaxDecodedBytes = c.Within(cmp.Or(c.MaxDecodedBytes, 128<<20), memory.WriteRequest)
	c.InflightBytes = max(c.Within(cmp.Or(c.InflightBytes, 256<<20), memory.InflightWrites), c.MaxDecodedBytes)
	c.AdmissionWait = cmp.Or(c.AdmissionWait, time.Second)
	c.BodyTimeout = cmp.Or(c.BodyTimeout, time.Minute)
	return c
}

// Within returns n, capped at a share of the memory budget if there is a budget.
func (c Config) Within(n int64, share memory.Fraction) int64 {
	if c.MemoryBudget <= 0 {
		return n
	}
	return min(n, share.Of(c.MemoryBudget))
}

// Admission limits the memory and CPUs that writes use. A request first reserves the size of its
// body, then its decoded size before anything is decompressed, and finally a CPU for each CPU-bound
// step. All requests reserve in this order, so they cannot deadlock. Each resource is shared fairly
// between tenants; see package gate. When the process nears its memory budget, requests are
// refused; see memoryGuard.
//
// Shares from other members have a separate limit and never wait, because they are already in
// memory. Package peer limits the memory of shares that are still queued for slow replicas.
type Admission struct {
	cfg      Config
	Memory   *memoryGuard
	Incoming *gate.Gate // limits the bytes of request bodies that are being read
	Decoded  *gate.Gate // limits the bytes of decompressed bodies and their encoded series, held until the response
	Cores    *gate.Gate // limits the CPUs used for CPU-bound steps; a request must not block while it has reserved one
	Shares   *gate.Gate // limits the bytes of shares received from other members
}

// New returns the Admission of a node; reg may be nil.
func New(cfg Config, log *slog.Logger, reg prometheus.Registerer) *Admission {
	a := &Admission{
		cfg:      cfg,
		Memory:   newMemoryGuard(cfg, log),
		Incoming: gate.New(gate.Config{Capacity: max(cfg.InflightBytes/2, cfg.MaxRequestBytes), Wait: cfg.AdmissionWait, What: "memory for incoming request bodies"}),
		Decoded:  gate.New(gate.Config{Capacity: cfg.InflightBytes, Wait: cfg.AdmissionWait, What: "memory for decoded requests"}),
		Cores:    gate.New(gate.Config{Capacity: int64(runtime.GOMAXPROCS(0)), Wait: cfg.AdmissionWait, What: "CPUs for decoding requests"}),
		Shares:   gate.New(gate.Config{Capacity: cfg.InflightBytes, What: "memory for replicated writes waiting to be stored"}),
	}
	a.register(reg)
	return a
}

// register registers the metrics of the admission limits and of the memory budget.
func (a *Admission) register(reg prometheus.Registerer) {
	if reg == nil {
		return
	}
	for _, g := range []struct {
		name string
		gate *gate.Gate
	}{{"bodies", a.Incoming}, {"requests", a.Decoded}, {"cores", a.Cores}, {"shares", a.Shares}} {
		at := prometheus.Labels{"gate": g.name}
		reg.MustRegister(
			prometheus.NewGaugeFunc(prometheus.GaugeOpts{
				Name: "muster_ingest_gate_inside", Help: "Capacity in use at each admission gate of the write path, in bytes; for the cores gate, in CPUs.", ConstLabels: at,
			}, func() float64 { inside, _ := g.gate.Usage(); return float64(inside) }),
			prometheus.NewGaugeFunc(prometheus.GaugeOpts{
				Name: "muster_ingest_gate_waiting", Help: "Requests waiting at each admission gate.", ConstLabels: at,
			}, func() float64 { _, waiting := g.gate.Usage(); return float64(waiting) }),
			prometheus.NewCounterFunc(prometheus.CounterOpts{
				Name: "muster_ingest_gate_refused_total", Help: "Requests or shares refused by each admission gate.", ConstLabels: at,
			}, func() float64 { return float64(g.gate.Refused()) }),
		)
	}
	a.Memory.register(reg)
}
