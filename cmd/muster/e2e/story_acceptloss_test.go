package e2e

import (
	"encoding/json"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/cluster/consensus"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// Node n3 loses its disk, which causes a data loss in each of two rings. The leader n1 dies during
// `cluster accept-loss`. Either both losses or neither must be recorded as accepted.
func TestAnAcceptanceIsWholeOrAbsentIfTheLeaderDies(t *testing.T) {
	for name, committed := range map[string]bool{"before the commit": false, "before the response": true} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T) {
				l := &lostDisk{bed: slottedBed(t, 3, 2, 16), now: time.Now().UnixMilli()}
				l.cli(0, "ring", "create", "second", "--tenants", "b", "--replication-factor", "2", "--slots", "16")
				l.put(0)
				l.write(0, "b", batch("m", 20, l.now)...)
				l.replaceDisk(lastNode)
				l.awaitCopying(lastNode, "waiting")
				l.leadBy(0)
				require.Equal(t, 2, l.namedLosses(0))

				accepted := 0
				if committed {
					accepted = 2
				}
				require.Equal(t, accepted, l.killLeaderDuringAcceptance(committed))
				l.namedLosses(1) // this call waits until a new leader is elected
				require.Len(t, l.nodes[1].node.Cluster.State().Cluster().GetAcceptedLosses(), accepted)

				l.start(0)
				testkit.Eventually(t, "the command is repeated", func() error {
					l.cli(1, "cluster", "accept-loss")
					if out, _, code := l.try(1, "cluster", "status"); code != 0 {
						<-time.After(time.Second)
						return errors.New(out)
					}
					return nil
				})
				l.settle()
				for i := range l.nodes {
					require.Zero(t, l.namedLosses(i))
					require.Len(t, l.nodes[i].node.Cluster.State().Cluster().GetAcceptedLosses(), 2)
					l.query(i, "-t", "a", "m")
					l.query(i, "-t", "b", "m")
				}
			})
		})
	}
}

// killLeaderDuringAcceptance runs `cluster accept-loss` and stops the leader n1. If the `committed`
// argument is true, n1 is disconnected when it applies the change; otherwise it is disconnected
// from the start. It returns the number of accepted data losses in the first change that n1
// applied.
func (b *bed) killLeaderDuringAcceptance(committed bool) (records int) {
	world, leader := testkit.WorldOf(b.t), b.nodes[0].node.Cluster
	cut := func(yes bool) {
		for _, other := range b.nodes[1:] {
			world.Cut(b.nodes[0].cfg.Advertise, other.cfg.Advertise, yes)
		}
	}
	cut(!committed)
	applied, done := make(chan struct{}), make(chan struct{})
	leader.OnChange(func(consensus.Change) {
		if n := len(leader.State().Cluster().GetAcceptedLosses()); n > 0 && records == 0 {
			records = n
			cut(true)
			close(applied)
		}
	})
	through := 0
	if committed {
		through = 1 // send the command through n2, so that disconnecting the leader loses the leader's response
	}
	go func() {
		defer close(done)
		b.try(through, "cluster", "accept-loss")
	}()
	select {
	case <-applied:
	case <-time.After(time.Second):
	}
	world.SetDown(b.nodes[0].cfg.Advertise, true)
	cut(false) // end the partition, so that the other nodes see their connections to n1 reset
	b.stop(0)
	world.SetDown(b.nodes[0].cfg.Advertise, false)
	<-done
	return records
}

// namedLosses waits for a leader and returns the number of data losses that `cluster accept-loss
// --dry-run` lists on node i.
func (b *bed) namedLosses(i int) int {
	b.t.Helper()
	var a admin.AcceptedLosses
	require.NoError(b.t, json.Unmarshal([]byte(b.cli(i, "cluster", "accept-loss", "--dry-run", "-o", "json")), &a))
	return len(a.Losses)
}
