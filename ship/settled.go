package ship

import (
	"time"

	"github.com/oklog/ulid/v2"
)

// keepAfterUpload is how long a block stays on this disk after its upload, for any
// retention. Thanos' Store Gateway looks for new blocks every 15 minutes, and until it has
// found this one only this node can answer for its time.
const keepAfterUpload = time.Hour

// DelayedLedger is a Ledger that calls a block safe an hour after its upload. The times are on
// the disk, so that a restart changes nothing.
type DelayedLedger struct {
	*Ledger
	// Now is the clock. Default time.Now.
	Now func() time.Time
}

// Safe reports whether readers of the bucket have had the time to find the block there.
func (s DelayedLedger) Safe(tenant string, incarnation uint64, block ulid.ULID) bool {
	if s.doubted.Load() {
		return false // the bucket may be lost
	}
	now := time.Now
	if s.Now != nil {
		now = s.Now
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	e, ok := s.entries[blockKey{tenant, incarnation, block}]
	// A block without samples is not uploaded.
	return ok && (e.Uploaded.IsZero() && !e.Fetched || now().Sub(e.Verified) >= keepAfterUpload)
}

// resetFutureTimes lets the hour after an upload begin now for the blocks that were uploaded
// while the clock was ahead. A restart repeats that, so the file is not rewritten.
func (l *Ledger) resetFutureTimes(now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for key, e := range l.entries {
		if e.Verified.After(now) {
			e.Verified = now
			l.entries[key] = e
		}
	}
}
