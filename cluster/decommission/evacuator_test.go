package decommission

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
	"github.com/muster-metrics/muster/tsdb"
)

func (b *testCluster) emptied() bool { return b.State().Store(3).GetEmptied() != 0 }

func (b *testCluster) progress() string {
	_, text := b.leaver.Progress()
	return text
}

func onCluster(t *testing.T, f func(t *testing.T, b *testCluster)) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) { f(t, newTestCluster(t)) })
}

func TestARemovedNodeCutsItsHeads(t *testing.T) {
	onCluster(t, func(t *testing.T, b *testCluster) {
		n3 := b.nodes["n3"]
		for _, samples := range []uint64{4, 5} {
			if samples == 4 {
				b.write(n3)
			} else { // write again after the removal was canceled
				n3.Write(b.key, apitest.Series{Labels: labels.FromStrings("__name__", "m"), Samples: []apitest.Sample{{T: base.UnixMilli() + 5_500_000}}})
			}
			b.leaver.step(t.Context())
			emptied, text := b.leaver.Progress()
			require.False(t, emptied)
			require.Empty(t, text, "a node that stays does nothing")

			b.remove()
			b.leaver.step(t.Context())
			require.True(t, b.emptied(), b.progress())
			emptied, _ = b.leaver.Progress()
			require.True(t, emptied)
			blocks, err := tsdb.BlocksIn(n3.DB.Path(b.key))
			require.NoError(t, err)
			for _, block := range blocks {
				samples -= block.Stats.NumSamples
			}
			require.Zero(t, samples)
			b.Apply(&clusterpb.BeginRemoval{Name: "n3", Cancel: true})
		}
	})
}

func TestTheProgressSaysWhatItWaitsFor(t *testing.T) {
	onCluster(t, func(t *testing.T, b *testCluster) {
		b.write(b.nodes["n3"])
		b.remove()
		current, announced := false, uint64(0)
		b.cfg.Current = func() bool { return current }
		b.cfg.Announced = func() uint64 { return announced }
		bucket := &fakeBucket{err: errors.New("no route to host")}
		b.cfg.Bucket = bucket
		b.leaver = NewEvacuator(b.cfg)
		for _, step := range []struct {
			say string
			do  func()
		}{
			{"for a leader to confirm", func() { current = true }},
			{"for appends that began before revision", func() { announced = 1 << 60 }},
			{"blocks are not in the bucket", func() { b.now = b.now.Add(time.Hour) }},
			{"no route to host (failing since " + base.Format(time.RFC3339) + ")", func() { bucket.err, bucket.safe = nil, true }},
		} {
			b.leaver.step(t.Context())
			require.Contains(t, b.progress(), step.say)
			require.False(t, b.emptied())
			step.do()
		}
		b.leaver.step(t.Context())
		require.True(t, b.emptied(), b.progress())
		require.True(t, b.State().Store(3).GetInBucket())
	})
}

func TestTheBucketIsNotEnoughForANodeWithoutABucket(t *testing.T) {
	onCluster(t, func(t *testing.T, b *testCluster) {
		b.write(b.nodes["n3"])
		b.Apply(&clusterpb.BeginRemoval{Name: "n3", BucketIsEnough: true})
		b.leaver.step(t.Context())
		require.True(t, b.emptied(), b.progress())
		require.False(t, b.State().BucketIsEnough(3), "the removal waits for the copying")
	})
}

func TestNoBackfillIsNeededIfTheBucketIsEnough(t *testing.T) {
	onCluster(t, func(t *testing.T, b *testCluster) {
		b.write(b.nodes["n3"])
		b.remove()
		b.Apply(&clusterpb.BeginRemoval{Name: "n3", BucketIsEnough: true})
		bucket := &fakeBucket{}
		b.cfg.Bucket = bucket
		b.leaver = NewEvacuator(b.cfg)
		b.leaver.step(t.Context())
		require.False(t, b.emptied())
		require.Contains(t, b.progress(), "not in the bucket")
		bucket.safe = true
		b.leaver.step(t.Context())
		require.True(t, b.emptied(), b.progress())
	})
}

func TestARemovalWaitsForTheUploadAndTheBackfillOfAdoptedBlocks(t *testing.T) {
	onCluster(t, func(t *testing.T, b *testCluster) {
		b.handOver(b.nodes["n2"], b.nodes["n3"])
		require.NoError(t, b.nodes["n3"].custodian.Open(t.Context()))
		b.Apply(&clusterpb.EmptyStore{Store: 2}, &clusterpb.RemoveMember{Name: "n2"})
		bucket := &fakeBucket{}
		b.cfg.Bucket = bucket
		b.leaver = NewEvacuator(b.cfg)
		b.remove()
		b.leaver.step(t.Context())
		require.Contains(t, b.progress(), "blocks are not in the bucket")
		bucket.safe = true
		b.leaver.step(t.Context())
		require.Contains(t, b.progress(), "the copying of the blocks that it keeps for n2")
		b.Apply(&clusterpb.SetCustodians{Store: 2, Were: []uint32{3}})
		b.leaver.step(t.Context())
		require.True(t, b.emptied(), b.progress())
	})
}

// The node is removed before it receives the response to its last command.
func TestARemovedNodeReportsNoFailure(t *testing.T) {
	onCluster(t, func(t *testing.T, b *testCluster) {
		var log bytes.Buffer
		b.cfg.Log = slog.New(slog.NewTextHandler(&log, nil))
		b.cfg.Propose = func(ctx context.Context, cmd *clusterpb.Command) (*clusterpb.ProposeResponse, error) {
			_, err := b.Propose(ctx, cmd)
			require.NoError(t, err)
			return nil, &state.DismissedError{Dismissal: &clusterpb.Dismissal{Kind: clusterpb.Dismissal_REMOVED, Node: "n3"}}
		}
		b.leaver = NewEvacuator(b.cfg)
		b.remove()
		b.leaver.step(t.Context())
		require.True(t, b.emptied(), b.progress())
		require.Empty(t, log.String())
	})
}
