package peer

import (
	"context"
	"fmt"
	"sync"
	"time"
)

// peer is a store of another member, with the streams to it and a bound on the bytes that are
// queued or sent.
type peer struct {
	node    string
	streams []*stream
	stop    context.CancelFunc

	mu          sync.Mutex
	bytes       int64
	tenantBytes map[string]int64
}

// tenantPart is the divisor for one tenant's part of a peer's limit.
const tenantPart = 4

// pendingShare is a share that has no answer yet.
type pendingShare struct {
	Request
	since    time.Time // when it was queued, or sent
	reserved bool      // it counts in the peer's limit
}

// size is how many bytes the share counts for in the peer's limit.
func (p *pendingShare) size() int64 { return int64(len(p.Frames) + len(p.Share.Uncounted)) }

// reserve counts a share against the limits of the peer and of the tenant; false: it exceeds
// one of them. A single share always fits.
func (p *peer) reserve(limit int64, share *pendingShare) bool {
	n, tenant := share.size(), share.Share.Tenant
	p.mu.Lock()
	defer p.mu.Unlock()
	own := p.tenantBytes[tenant]
	if (p.bytes > 0 && p.bytes+n > limit) || (own > 0 && own+n > limit/tenantPart) {
		return false
	}
	p.bytes += n
	p.tenantBytes[tenant] = own + n
	share.reserved = true
	return true
}

// end answers a share and releases it. Those that wait for room may get its reservation.
func (p *peer) end(share *pendingShare, a Answer) {
	share.Done(a)
	share.Buffer.Release()
	if !share.reserved {
		return
	}
	n, tenant := share.size(), share.Share.Tenant
	p.mu.Lock()
	p.bytes -= n
	if p.tenantBytes[tenant] -= n; p.tenantBytes[tenant] == 0 {
		delete(p.tenantBytes, tenant)
	}
	p.mu.Unlock()
	for _, s := range p.streams {
		s.queueWaiting()
	}
}

func (p *peer) unreachable(err error) error { return fmt.Errorf("%s unreachable: %w", p.node, err) }
