package server

import (
	"fmt"
	"sync"

	"github.com/prometheus/prometheus/model/relabel"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// relabelCache caches the tenants' compiled relabeling rules, which every write needs. It is keyed
// by pointer, because the control state keeps the same object for a tenant's rules until they
// change. The zero value is an empty cache.
type relabelCache struct {
	mu      sync.Mutex
	entries map[*clusterpb.RelabelRules]compiledRules
}

type compiledRules struct {
	configs []*relabel.Config
	problem string // why the rules failed to compile; "" on success
}

// relabelCacheSize is the number of entries at which the cache of compiled relabeling rules is
// cleared. By then many entries belong to rules that are no longer in use.
const relabelCacheSize = 10_000

// get returns a tenant's relabeling rules as Prometheus relabel configs, or the reason why they do
// not compile. Compilation can fail if the rules were validated by a different muster release.
func (c *relabelCache) get(rules *clusterpb.RelabelRules) (configs []*relabel.Config, problem string) {
	if len(rules.GetRules()) == 0 {
		return nil, ""
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	r, ok := c.entries[rules]
	if !ok {
		var err error
		if r.configs, err = state.CompileRelabel(rules.GetRules()); err != nil {
			r = compiledRules{problem: fmt.Sprintf("the tenant's relabeling rules are not supported by this release: %v", err)}
		}
		if c.entries == nil || len(c.entries) >= relabelCacheSize {
			c.entries = map[*clusterpb.RelabelRules]compiledRules{}
		}
		c.entries[rules] = r
	}
	return r.configs, r.problem
}
