package tsdb

import (
	"log/slog"
	"sync"
)

// failures collects the errors of one pass over all tenants. The errors often have the same cause,
// so they are logged as a single line.
type failures struct {
	mu     sync.Mutex
	n      int
	tenant string // tenant that had the first error
	first  error
}

func (f *failures) add(key Key, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.n++; f.n == 1 {
		f.tenant, f.first = key.Tenant, err
	}
}

func (f *failures) log(log *slog.Logger, what string) {
	if f.n > 0 {
		log.Error(what, "tenants", f.n, "tenant", f.tenant, "err", f.first)
	}
}
