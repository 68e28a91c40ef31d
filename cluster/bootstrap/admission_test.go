package bootstrap

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/muster-metrics/muster/cluster/state/statetest"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// silentCluster is a fake cluster in which every other member was last seen a day ago.
type silentCluster struct{ *statetest.Cluster }

func (silentCluster) Dismissal() error                        { return nil }
func (silentCluster) Health() []*clusterpb.Health             { return nil }
func (silentCluster) Barrier(context.Context) (uint64, error) { return 0, nil }
func (silentCluster) LastHeard(string) time.Time              { return time.Now().Add(-24 * time.Hour) }

func TestTheSecretDoesNotBringARemovedNodeBack(t *testing.T) {
	c := silentCluster{statetest.New(t, time.Now, nil)}
	c.Join("n1")
	c.Join("n2")
	c.Apply(&clusterpb.RemoveMember{Name: "n2", Force: true})
	a := &Admission{Cluster: c}
	for _, store := range [][]byte{make([]byte, 16), c.State().StoreByID(idOf("n2")).GetId()} {
		if _, _, err := a.Admit(t.Context(), "n2", store); err == nil || !strings.Contains(err.Error(), "n2 was removed at") {
			t.Errorf("a removed node gets %v", err)
		}
	}
}

// After a cluster is recreated from a snapshot, its members can rejoin with the secret and new
// directories, but a node that was removed before the snapshot cannot.
func TestTheSecretBringsBackWhomASnapshotHasLeftBehind(t *testing.T) {
	c := silentCluster{statetest.New(t, time.Now, nil)}
	c.Join("n2")
	c.Join("n3")
	c.Apply(&clusterpb.RemoveMember{Name: "n3", Force: true})
	first := c.State().Member("n1")
	c.Apply(&clusterpb.RefoundCluster{
		Member:  &clusterpb.Member{Name: first.GetName(), Address: first.GetAddress(), KeyHash: first.GetKeyHash()},
		StoreId: idOf("n1 again"), CaCertificates: []byte("pem"), Known: 1,
	})
	a := &Admission{Cluster: c}
	if replace, err := a.checkReturn(t.Context(), "n2", idOf("n2 again")); replace || err != nil {
		t.Errorf("n2 is refused: %v", err)
	}
	if _, err := a.checkReturn(t.Context(), "n3", idOf("n3 again")); err == nil || !strings.Contains(err.Error(), "n3 was removed at") {
		t.Errorf("a removed node gets %v", err)
	}
}

func idOf(node string) []byte {
	id := statetest.StoreID(node)
	return id[:]
}

// When an entire cluster starts after a long outage, a member's silence during the outage is no
// evidence that its disk is lost.
func TestSilenceCountsFromThisNodesStart(t *testing.T) {
	c := silentCluster{statetest.New(t, time.Now, nil)}
	c.Join("n1")
	c.Join("n2")
	a := &Admission{Cluster: c, Started: time.Now().Add(-time.Minute), Complete: func(context.Context, time.Time) error { return nil }}
	_, _, err := a.Admit(t.Context(), "n2", make([]byte, 16))
	if err == nil || !strings.Contains(err.Error(), "it has been unreachable for 1m0s, and 10m0s are required") {
		t.Errorf("an empty directory gets %v", err)
	}
}

// countedCluster counts Barrier calls, each of which would add a Raft log entry.
type countedCluster struct {
	silentCluster
	readPoints *int
}

func (c countedCluster) Barrier(context.Context) (uint64, error) { *c.readPoints++; return 0, nil }

// Repeated requests from a waiting node cost no Raft barriers, whether the node is refused or is
// admitted and then fails to join.
func TestANodeThatWaitsCostsNoReadPoints(t *testing.T) {
	c := countedCluster{silentCluster{statetest.New(t, time.Now, nil)}, new(int)}
	c.Join("n2")
	a := &Admission{Cluster: c, Started: time.Now()}
	for range 3 {
		if _, _, err := a.Admit(t.Context(), "n2", make([]byte, 16)); err == nil || !strings.Contains(err.Error(), "is a member with another data directory") {
			t.Errorf("an empty directory gets %v", err)
		}
	}
	a.tokens = map[string]cachedToken{string(idOf("n3")): {"its token", time.Now()}}
	if token, _, err := a.Admit(t.Context(), "n3", idOf("n3")); err != nil || token != "its token" {
		t.Errorf("%q, %v", token, err)
	}
	if *c.readPoints != 0 {
		t.Errorf("%d read points for nodes that ask again", *c.readPoints)
	}
}

func (silentCluster) Time() time.Time { return time.Now() }
