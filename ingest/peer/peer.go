package peer

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/klauspost/compress/s2"

	"github.com/muster-metrics/muster/ingest/pool"
)

// peer holds the streams to another member's store, and tracks the bytes that are queued or in
// flight to it.
type peer struct {
	node    string
	streams []*stream
	stop    context.CancelFunc

	mu          sync.Mutex
	bytes       int64
	tenantBytes map[string]int64
}

// tenantPart limits each tenant to 1/tenantPart of a peer's byte limit.
const tenantPart = 4

// pendingShare is a share that is waiting for its response.
type pendingShare struct {
	Request
	packedFrom int       // original size of Frames if they are compressed, and 0 otherwise
	since      time.Time // when the share was queued or sent
	reserved   bool      // whether the share counts against the peer's limit
}

// size returns the number of bytes that the share counts against the peer's limit.
func (p *pendingShare) size() int64 {
	return int64(cmp.Or(p.packedFrom, len(p.Frames)) + len(p.Share.Uncounted))
}

// unpacked decompresses the share's series if necessary, and returns them.
func (p *pendingShare) unpacked() []byte {
	if p.packedFrom > 0 {
		buf := pool.Get(p.packedFrom)
		buf.B, _ = s2.Decode(buf.B[:p.packedFrom], p.Frames) // this process has encoded them
		p.Buffer.Release()
		p.Frames, p.Buffer, p.packedFrom = buf.B, buf, 0
	}
	return p.Frames
}

// reserve counts a share against the limits of the peer and the tenant. It returns false if the
// share would exceed either limit. A single share always fits.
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

// end delivers the result of a share, and releases its buffer and its bytes of the
// peer's limit. Shares that were waiting for that capacity may then be queued.
func (p *peer) end(share *pendingShare, a Answer) {
	a.share = share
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
