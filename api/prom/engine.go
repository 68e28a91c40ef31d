package prom

import (
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/prometheus/promql"
)

// engineCache holds the PromQL engine. An engine's sample limit is fixed, so the engine is replaced
// when the limit changes.
type engineCache struct {
	opts promql.EngineOpts

	mu      sync.Mutex
	samples int
	engine  *promql.Engine
}

func newEngineCache(opts promql.EngineOpts) *engineCache {
	opts.Timeout = 365 * 24 * time.Hour // effectively unlimited: each request has its own deadline
	if opts.Reg != nil {
		opts.Reg = replacingRegisterer{opts.Reg}
	}
	return &engineCache{opts: opts}
}

// withMaxSamples returns an engine whose queries may hold at most the given number of samples at
// once.
func (e *engineCache) withMaxSamples(samples int) promql.QueryEngine {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.engine == nil || e.samples != samples {
		opts := e.opts
		opts.MaxSamples = samples
		e.engine, e.samples = promql.NewEngine(opts), samples
	}
	return e.engine
}

// replacingRegisterer replaces any registered metrics that have the same names as the new ones.
type replacingRegisterer struct{ prometheus.Registerer }

func (r replacingRegisterer) MustRegister(all ...prometheus.Collector) {
	for _, c := range all {
		r.Unregister(c)
	}
	r.Registerer.MustRegister(all...)
}
