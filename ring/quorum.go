package ring

import "fmt"

// Mode determines how many replicas must store a sample before it is acknowledged.
type Mode uint8

// The write quorum modes of a ring.
const (
	Majority Mode = iota
	One
	All
)

// Quorum returns the write quorum for replication factor rf. As in Thanos, the majority of two is
// one: writes continue while one of two nodes is down, and a complete read needs both nodes.
func (m Mode) Quorum(rf int) int {
	switch {
	case m == One || rf <= 1:
		return 1
	case m == All:
		return rf
	case rf == 2:
		return 1
	default:
		return rf/2 + 1
	}
}

// String returns the mode's name as used in flags and the API.
func (m Mode) String() string {
	switch m {
	case Majority:
		return "majority"
	case One:
		return "one"
	case All:
		return "all"
	default:
		return fmt.Sprintf("mode(%d)", uint8(m))
	}
}

// ParseMode is the inverse of Mode.String.
func ParseMode(s string) (Mode, error) {
	for _, m := range []Mode{Majority, One, All} {
		if s == m.String() {
			return m, nil
		}
	}
	return 0, fmt.Errorf("write quorum %q: want one, majority or all", s)
}

// ReadQuorum returns how many of n replicas a read needs in order to overlap every write quorum of
// size q. It returns 0 if q exceeds n, because no write can have been acknowledged.
func ReadQuorum(n, q int) int { return max(0, n-q+1) }
