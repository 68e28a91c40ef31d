package account

import (
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// unpromotedAge is how long an attribute is reported after its last request. It covers several
// export intervals, which are one minute by default.
const unpromotedAge = 5 * time.Minute

// unpromotedLog records when each tenant last sent a resource attribute that needs promotion. The
// zero value is empty.
type unpromotedLog struct {
	mu      sync.Mutex
	tenants map[string]map[string]time.Time
}

// Unpromoted records that a tenant's OTLP resources can be merged into the same series because the
// given attributes, which come from a fixed list, are not promoted to labels. The tenant is "" if it
// does not exist.
func (a *Account) Unpromoted(tenant string, attributes []string) {
	l, now := &a.unpromoted, a.cfg.Now()
	l.mu.Lock()
	defer l.mu.Unlock()
	seen := l.tenants[tenant]
	if seen == nil {
		if len(l.tenants) >= maxLosingTenants {
			return
		}
		if l.tenants == nil {
			l.tenants = map[string]map[string]time.Time{}
		}
		seen = map[string]time.Time{}
		l.tenants[strings.Clone(tenant)] = seen
	}
	for _, name := range attributes {
		seen[name] = now
	}
}

// UnpromotedAttributes returns the attributes that Unpromoted has recorded recently, for at most the
// given number of tenants, sorted by tenant.
func (a *Account) UnpromotedAttributes(most int) (out []*clusterpb.UnpromotedAttributes) {
	l, now := &a.unpromoted, a.cfg.Now()
	l.mu.Lock()
	defer l.mu.Unlock()
	maps.DeleteFunc(l.tenants, func(_ string, seen map[string]time.Time) bool {
		maps.DeleteFunc(seen, func(_ string, last time.Time) bool { return now.Sub(last) > unpromotedAge })
		return len(seen) == 0
	})
	tenants := slices.Sorted(maps.Keys(l.tenants))
	for _, tenant := range tenants[:min(len(tenants), most)] {
		out = append(out, &clusterpb.UnpromotedAttributes{Tenant: tenant, Attributes: slices.Sorted(maps.Keys(l.tenants[tenant]))})
	}
	return out
}
