package tokenuse

import (
	"time"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

const (
	// RecentWrite is how long a credential without a replacement counts as writing.
	RecentWrite = 5 * time.Minute
	// AlongsideFor is how long a credential stays Undecided. It exceeds a scrape interval of one minute.
	AlongsideFor = 90 * time.Second
	// maxOverlap is how long a single sender may use both credentials while it switches.
	maxOverlap = time.Second
)

// Writes holds the ages of a credential's first and last recorded writes.
type Writes struct{ First, Last time.Duration }

// An Activity tells whether senders still write with a credential. A higher value is nearer to idle.
type Activity int

const (
	// Writing is the activity of a credential that has written recently, and after any replacement.
	Writing Activity = iota
	// Undecided is the activity of a credential that has recently written alongside its replacement. All its senders
	// may have switched, or one may be between two writes.
	Undecided
	// Idle is the activity of any other credential. It may yet belong to a client that runs rarely.
	Idle
)

// ActivityOf judges a credential whose last write has the given age. The replacement is nil if there is none, or if it
// has not written.
func ActivityOf(age time.Duration, replacement *Writes) Activity {
	isReplaced := replacement != nil && replacement.Last < age
	switch {
	case !isReplaced && age <= RecentWrite:
		return Writing
	case isReplaced && replacement.First-age >= maxOverlap && age <= AlongsideFor:
		return Undecided
	default:
		return Idle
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
