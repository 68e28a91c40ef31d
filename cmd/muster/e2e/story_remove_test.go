package e2e

import (
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// TestRemoveUnderWrites removes a running node, if possible the leader, while the other nodes
// accept writes. The command times out once and is run again, and the leader changes during the
// removal. No write is refused, and no acknowledged sample is missing afterwards.
func TestRemoveUnderWrites(t *testing.T) {
	t.Parallel()
	onClusters(t, []int{4, 5}, removeUnderWrites)
}

func removeUnderWrites(t *testing.T, b *bed) {
	last := len(b.nodes) - 1
	name := b.nodes[last].cfg.Name
	_, _, _ = b.try(0, "cluster", "transfer-leader", name) // try to make the node the leader; this fails if it is not a voter
	p := b.writeInBackground("a", 30, 0, 1, 2)
	defer p.stop()
	p.awaitWrites(10)
	require.Contains(t, b.cli(1, "cluster", "remove", name, "--dry-run"), "would move")
	require.Equal(t, "active", b.member(0, name).State)

	_, msg, code := b.try(1, "cluster", "remove", name, "--reason", "old", "--timeout", "50ms")
	if code != 0 { // the removal may have finished within the timeout
		require.Contains(t, msg, "continues in the background")
		require.Contains(t, msg, "muster cluster remove "+name)
		if now := b.member(0, name); now.State != "" {
			require.Equal(t, "removing", now.State)
		}
		_, _, _ = b.try(0, "cluster", "transfer-leader") // try to change the leader; this fails if no voter is eligible or a transfer is in progress
		at := 2
		if last == 3 {
			at = last // run the command on the node that is being removed
		}
		testkit.Eventually(b.t, name+" is out", func() error {
			_, msg, code := b.try(at, "cluster", "remove", name)
			if code != 0 && !strings.Contains(msg, "was removed ") { // the node may already have learned of its removal
				return fmt.Errorf("exit %d: %s", code, msg)
			}
			return nil
		})
	}
	p.awaitWrites(10)
	p.stopUnrefused()
	b.stop(last)
	b.settle()
	require.NotContains(t, b.cli(1, "cluster", "status"), name+" ")
	require.Contains(t, b.cli(0, "cluster", "events"), "member removal begun")
	for i := range last {
		st := b.nodes[i].node.Cluster.State()
		own := st.StoreByID(storeIDOf(t, b.nodes[last].cfg))
		require.False(t, st.Lost(ring.Store(own.GetNumber())), "n%d takes its store for lost", i+1)
		p.complete(i)
	}
}

// member returns the named member's state according to node i, or the zero value if
// there is no such member.
func (b *bed) member(i int, name string) admin.Member {
	b.t.Helper()
	var m admin.Member
	st := b.nodes[i].node.Cluster.State()
	if st.Member(name) != nil {
		m.State = strings.ToLower(st.Member(name).GetState().String())
	}
	return m
}

// TestRemoveWaitsAndSaysWhatFor stops a node during its own removal. The command and the status on
// any node must report that the removal is blocked. The removal is then cancelled.
func TestRemoveWaitsAndSaysWhatFor(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := slottedBed(t, 4, 3, fewSlots)
		b.write(0, "a", batch("m", 100, time.Now().UnixMilli())...)
		b.stop(2) // stop n3, which would have to take over slots from the node being removed
		testkit.Eventually(b.t, "a removal is refused for want of n3", func() error {
			_, msg, code := b.try(0, "cluster", "remove", "n4", "--dry-run")
			// A leader that was elected after n3 stopped has never had contact with it.
			told := strings.Contains(msg, "n3 has not responded for") || strings.Contains(msg, "n3 has not responded to the leader")
			if code != exitConflict || !strings.Contains(msg, "only 2 are available: ") || !told {
				return fmt.Errorf("exit %d: %s", code, msg)
			}
			return nil
		})
		require.Equal(t, "active", b.member(0, "n4").State)
		b.start(2)
		b.settle()

		testkit.Eventually(b.t, "the removal of a node that has just gone silent begins", func() error {
			require.NoError(t, b.nodes[3].node.Cluster.Close()) // the leader still considers n4 up for a moment
			out, msg, code := b.try(1, "cluster", "remove", "n4", "--timeout", "1ms")
			b.stop(3)
			if code == exitFailed && strings.Contains(msg, "continues in the background") {
				return nil
			}
			b.start(3)
			return fmt.Errorf("exit %d: %s%s", code, out, msg)
		})
		testkit.Eventually(b.t, "every node says what the removal waits for", func() error {
			for i := range 3 {
				out, _, code := b.try(i, "cluster", "status")
				told := strings.Contains(out, "n4 has not contacted the leader") || strings.Contains(out, "n4 has not responded")
				if code != exitUnhealthy || !strings.Contains(out, "n4 is being removed since ") || !told {
					return fmt.Errorf("n%d, exit %d: %s", i+1, code, out)
				}
			}
			return nil
		})
		b.cli(2, "cluster", "remove", "n4", "--cancel")
		b.start(3)
		b.settle()
		require.Equal(t, "active", b.member(0, "n4").State)
		require.NotZero(t, b.nodes[0].node.Cluster.State().StoreUse(4).Slots)
	})
}

// TestAQuerierReadsANodeThatLeaves checks that, while a node's removal is blocked, its StoreAPI
// keeps serving the series that only this node holds.
func TestAQuerierReadsANodeThatLeaves(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := slottedBed(t, 2, 1, fewSlots)
		b.write(0, "a", batch("m", 100, time.Now().UnixMilli())...)
		alone := len(b.storeDoor(1, "m"))
		require.NotZero(t, alone)

		b.cli(0, "settings", "set", "maintenance=true") // maintenance mode blocks the removal
		_, msg, code := b.try(0, "cluster", "remove", "n2", "--timeout", "1ms")
		require.Equal(t, exitFailed, code, msg)
		testkit.Eventually(b.t, "n2 knows that it leaves", func() error {
			if state := b.member(1, "n2").State; state != "removing" {
				return fmt.Errorf("it is %s", state)
			}
			return nil
		})
		require.Len(t, b.storeDoor(1, "m"), alone)

		b.cli(0, "settings", "set", "maintenance=false")
		testkit.Eventually(b.t, "n2 is out", func() error {
			if b.nodes[0].node.Cluster.State().Member("n2") != nil {
				return errors.New("it is a member")
			}
			return nil
		})
		require.Len(t, b.storeDoor(0, "m"), 100, "n1 has copied the series of n2")

		// n2 must close its connections, or clients behind a TCP load balancer would keep using it.
		for _, r := range []string{"POST /api/v1/receive", "GET /api/v1/query?query=m"} {
			method, path, _ := strings.Cut(r, " ")
			testkit.Eventually(b.t, "n2 sends away who asks it to "+r, func() error {
				req, err := http.NewRequest(method, "http://"+b.nodes[1].cfg.Write+path, http.NoBody)
				require.NoError(t, err)
				req.Header.Set("THANOS-TENANT", "a")
				resp, err := b.client.Do(req)
				require.NoError(t, err)
				resp.Body.Close()
				if resp.StatusCode != http.StatusServiceUnavailable || !resp.Close {
					return fmt.Errorf("%s, closed: %t", resp.Status, resp.Close)
				}
				return nil
			})
		}
	})
}
