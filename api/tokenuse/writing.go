package tokenuse

import (
	"time"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

const (
	// RecentWrite is how long a credential without a replacement counts as writing.
	RecentWrite = 5 * time.Minute
	// alongsideFor is the same for a credential that has written alongside its replacement. It exceeds a scrape
	// interval of one minute.
	alongsideFor = 90 * time.Second
	// maxOverlap is how long a single sender may use both credentials while it switches.
	maxOverlap = time.Second
)

// Writes holds the ages of a credential's first and last recorded writes.
type Writes struct{ First, Last time.Duration }

// StillWrites reports whether senders still write with a credential whose last write has the given age. The replacement
// is nil if there is none, or if it has not written. An idle credential may yet belong to a client that runs rarely.
func StillWrites(age time.Duration, replacement *Writes) bool {
	switch {
	case replacement == nil || replacement.Last >= age:
		return age <= RecentWrite
	case replacement.First-age >= maxOverlap: // several senders had the credential, and only some may have switched
		return age <= alongsideFor
	default:
		return false
	}
}

// WritesOf returns the ages of a token's writes, or nil if none is recorded. The token may be nil.
func (t *Tracker) WritesOf(token *clusterpb.TenantToken) *Writes {
	r := t.recordOf(keyOf(token.GetHash()))
	if r.Write == 0 {
		return nil
	}
	first := r.Write
	if r.FirstWrite != 0 {
		first = min(first, r.FirstWrite)
	}
	now := t.now()
	return &Writes{First: now.Sub(first), Last: now.Sub(r.Write)}
}
