package links

import (
	"math/bits"
	"time"
)

const (
	// hangRounds is the age of an unfinished operation at which the disk hangs.
	hangRounds = 20
	// A disk also hangs if it keeps stalling: when operations were older than stallRounds in hangRounds of the last
	// stallWindowRounds. No single stall reaches that.
	stallRounds       = 6
	stallWindowRounds = 45
)

// disk is the part of a Monitor that decides whether this node's disk hangs.
type disk struct {
	diskWorked    int    // the last round without a stall
	stalled       uint64 // one bit for each recent round with a long stall
	keepsStalling bool
	diskHangs     bool
}

func (m *Monitor) judgeDisk(round time.Duration) {
	stall := m.cfg.Stall()
	if stall < recentRounds*round {
		m.diskWorked = m.round
	}
	m.stalled <<= 1
	if stall > stallRounds*round && stall < hangRounds*round {
		m.stalled |= 1
	}
	stalled := bits.OnesCount64(m.stalled & (1<<stallWindowRounds - 1))
	m.keepsStalling = stalled >= hangRounds || (m.keepsStalling && stalled > stallRounds)
	stopped := stall >= hangRounds*round && !m.within(m.diskWorked, recentRounds) // a pause of the process is no stall
	m.diskHangs = len(m.links) > 0 && (stopped || m.keepsStalling)
}

func (m *Monitor) diskStalls() bool { return m.diskWorked < m.round }
