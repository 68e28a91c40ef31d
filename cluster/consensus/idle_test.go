package consensus

import (
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/muster-metrics/muster/scripts/testkit"
)

// An established connection survives faults that prevent a new one, such as a host name that no
// longer resolves. So a leader must not close its connections to the remaining servers.
func TestALeaderKeepsItsConnectionsWhileItCannotDial(t *testing.T) {
	for name, change := range map[string]func(*raft.Raft) error{
		"no change":       func(*raft.Raft) error { return nil },
		"a vote is moved": func(r *raft.Raft) error { return r.DemoteVoter("c", 0, 0).Error() },
	} {
		t.Run(name, func(t *testing.T) {
			testkit.Bubble(t, func(t *testing.T) {
				b := newRaftBed(t, "a", "b", "c")
				b.start(2*time.Second, false)
				b.elect("a", "b")
				b.apply("a", "one")
				a := b.nodes["a"]
				go a.trans.closeUnused(t.Context())
				time.Sleep(idleCheckInterval / 2)
				term := a.raft.CurrentTerm()

				b.hideAddresses()
				if err := change(a.raft); err != nil {
					t.Fatal(err)
				}
				time.Sleep(3 * idleCheckInterval)
				if a.raft.State() != raft.Leader || a.raft.CurrentTerm() != term {
					t.Fatalf("the leader of term %d is a %v in term %d", term, a.raft.State(), a.raft.CurrentTerm())
				}
				b.apply("a", "two")
			})
		})
	}
}

// hideAddresses makes new dials fail but leaves established connections open.
func (b *raftBed) hideAddresses() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.hidden = true
}
