package rules

import (
	"context"
	"net/http"
	"sync"
)

// maxQueued is the number of a tenant's requests that may hold or wait for its lock.
const maxQueued = 1000

var errQueueFull = refusef(http.StatusTooManyRequests, "too many of this tenant's requests for rules are waiting: send fewer at once")

// tenantLocks lets each tenant run one request at a time. It keeps nothing for idle tenants.
type tenantLocks struct {
	mu    sync.Mutex
	locks map[string]*tenantLock
}

type tenantLock struct {
	held  chan struct{}
	users int
}

// lock waits for the tenant's earlier requests, for at most requestTimeout.
func (t *tenantLocks) lock(ctx context.Context, tenant string) (unlock func(), err error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	held, users := t.addUsers(tenant, 1)
	if users <= maxQueued {
		select {
		case held <- struct{}{}:
			return func() {
				<-held
				t.addUsers(tenant, -1)
			}, nil
		case <-ctx.Done():
		}
	}
	t.addUsers(tenant, -1)
	return nil, errQueueFull
}

func (t *tenantLocks) addUsers(tenant string, n int) (held chan struct{}, users int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.locks == nil {
		t.locks = map[string]*tenantLock{}
	}
	l := t.locks[tenant]
	if l == nil {
		l = &tenantLock{held: make(chan struct{}, 1)}
		t.locks[tenant] = l
	}
	l.users += n
	if l.users == 0 {
		delete(t.locks, tenant)
	}
	return l.held, l.users
}
