package ship

import (
	"time"

	"github.com/oklog/ulid/v2"
)

// keepAfterUpload is how long a block stays on local disk after its upload, regardless of
// retention. Thanos' Store Gateway syncs new blocks every 15 minutes, and until then only this node
// can serve the block.
const keepAfterUpload = time.Hour

// DelayedLedger is a Ledger that allows a local block to be deleted only an hour after its upload.
// The upload times are persisted, so restarts do not affect the delay.
type DelayedLedger struct {
	*Ledger
	// Now returns the current time. Default time.Now.
	Now func() time.Time
}

// Safe reports whether the block has been in the bucket long enough for its readers to discover it.
func (s DelayedLedger) Safe(tenant string, incarnation uint64, block ulid.ULID) bool {
	if s.doubted.Load() || s.held.Load() {
		return false // keep all local blocks, because the bucket that they were uploaded to may have been lost
	}
	now := time.Now
	if s.Now != nil {
		now = s.Now
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	e, ok := s.entries[blockKey{tenant, incarnation, block}]
	if e.Losses > 1 { // a bucket that keeps deleting the samples must not fill the disk
		return true
	}
	// A block without samples is never uploaded, so it may be deleted without delay.
	return ok && !e.Lost && ((e.Uploaded.IsZero() && !e.Fetched) || now().Sub(e.Verified) >= keepAfterUpload)
}

// resetFutureTimes restarts the keepAfterUpload period for blocks that were uploaded while the
// clock was ahead. The file is not rewritten, because the reset is repeated after a restart.
func (l *Ledger) resetFutureTimes(now time.Time) {
	l.writing.Lock() // a rewrite of the file reads the entries without mu
	defer l.writing.Unlock()
	l.mu.Lock()
	defer l.mu.Unlock()
	for key, e := range l.entries {
		if e.Verified.After(now) {
			e.Verified = now
			l.entries[key] = e
		}
	}
}
