package listing_test

import (
	"errors"
	"os"
	"testing"

	"github.com/oklog/ulid/v2"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/ship/listing"
	"github.com/muster-metrics/muster/ship/shiptest"
	"github.com/muster-metrics/muster/ship/shiptest/jobtest"
)

func TestAFullDiskDoesNotReleaseTheInputsOfADamagedReplacement(t *testing.T) {
	b, _ := jobtest.PairBeds(t)(t)
	require.NoError(t, b.MergeAll(b.List()))
	output := b.OnlyLive().ID
	b.FlipChunkBit(output)
	s := jobtest.SweeperOf(b.List())
	require.ErrorIs(t, errors.Join(s.Sweep(t.Context()).Failures...), listing.ErrBadReplacement)

	s.OutdateVerification(output)
	s.Limits.SpareBytes = jobtest.Spare(0)
	require.Zero(t, s.Sweep(t.Context()).Deleted, "the only good copies are deleted")
}

func TestThanosOutputWithoutAReplicaLabelIsReplacedByANodesOutput(t *testing.T) {
	b, block := jobtest.NewEraseBed(t), shiptest.SecretBlock(t, false)
	withReplica := func(m *layout.Meta) { m.Thanos.Labels[shiptest.ImportTarget.Labels.Replica] = "c" }
	inputs := []ulid.ULID{b.Put(block, withReplica), b.Put(block, withReplica)}
	require.NoError(t, b.MergeAll(b.List()))
	duplicate := b.Put(block, func(m *layout.Meta) { m.Compaction.Sources = inputs })
	b.MarkLikeThanos(duplicate, "outdated block")
	got := b.SweepNow(b.List())
	require.NoError(t, errors.Join(got.Failures...))
	require.Equal(t, 3, got.Deleted)
}

func TestAnotherFailureDoesNotHideADamagedReplacement(t *testing.T) {
	b, _ := jobtest.PairBeds(t)(t)
	require.NoError(t, b.MergeAll(b.List()))
	b.FlipChunkBit(b.OnlyLive().ID)
	other := b.Put(shiptest.SecretBlock(t, false))
	require.NoError(t, os.WriteFile(b.PathOf(other, layout.DeletionMark), nil, 0o600))
	require.ErrorIs(t, errors.Join(b.SweepNow(b.List()).Failures...), listing.ErrBadReplacement)
}
