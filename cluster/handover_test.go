package cluster

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/muster-metrics/muster/cluster/entry"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// heldRenewal is a log handler that blocks a certificate renewal, simulating a slow signer.
type heldRenewal struct {
	slog.Handler
	reached, released chan struct{}
}

func (heldRenewal) Enabled(context.Context, slog.Level) bool { return true }

func (h heldRenewal) Handle(_ context.Context, r slog.Record) error {
	if r.Message == "certificate renewed" {
		h.reached <- struct{}{}
		<-h.released
	}
	return nil
}

// A request to delete the CA's key waits while the node renews its certificate. By then its sender
// may no longer be the leader.
func TestAFormerLeaderDoesNotTakeTheCAKey(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		held := heldRenewal{slog.DiscardHandler, make(chan struct{}, 8), make(chan struct{})}
		b.adjust = func(n *Node, _ int) { n.certs.Log = slog.New(held) }
		b.cluster(3, entry.InitRequest{})
		b.voters(3)
		former, next := b.leader(), b.nodes[1]
		if next == former {
			next = b.nodes[2]
		}
		testkit.Eventually(t, "the next leader has the key", func() error {
			if next.node.certs.CAKey.Load() == nil {
				return errors.New("not yet")
			}
			return nil
		})
		conn, err := former.door.Dial(former.ctx(), next.name)
		require.NoError(t, err)

		renewed, taken := make(chan error, 1), make(chan error, 1)
		func() {
			defer close(held.released)
			go func() { renewed <- next.node.RenewCertificate(t.Context()) }()
			<-held.reached
			go func() {
				_, err := clusterpb.NewControlClient(conn).HandOver(t.Context(), &clusterpb.HandOverRequest{})
				taken <- err
			}()
			time.Sleep(time.Second) // let the request arrive before the leader changes; a later request would be refused anyway
			testkit.Eventually(t, "another node leads", func() error {
				if next.node.raft.Engine().Leads() {
					return nil
				}
				_ = b.leader().node.TransferLeadership(next.ctx(), next.name)
				return errors.New("not yet")
			})
		}()
		require.NoError(t, <-renewed)
		require.Equal(t, codes.FailedPrecondition, status.Code(<-taken), "the leader has deleted its key for a node that leads no more")
	})
}
