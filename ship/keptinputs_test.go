package ship

import (
	"errors"
	"os"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/stretchr/testify/require"
)

func TestAFullDiskDoesNotReleaseTheInputsOfADamagedReplacement(t *testing.T) {
	b, _ := pairBeds(t)(t)
	require.NoError(t, b.mergeAll(b.list()))
	output := b.onlyLive().ID
	b.flipChunkBit(output)
	s := sweeperOf(b.list())
	require.ErrorIs(t, errors.Join(s.Sweep(t.Context()).Failures...), ErrBadReplacement)

	s.verified[output] = verification{time.Now().Add(-2 * verificationLifetime), s.verified[output].err}
	s.Limits.SpareBytes = spare(0)
	require.Zero(t, s.Sweep(t.Context()).Deleted, "the only good copies are deleted")
}

func TestThanosOutputWithoutAReplicaLabelIsReplacedByANodesOutput(t *testing.T) {
	b, block := newEraseBed(t), secretBlock(t, false)
	withReplica := func(m *Meta) { m.Thanos.Labels[importTarget.Labels.Replica] = "c" }
	inputs := []ulid.ULID{b.put(block, withReplica), b.put(block, withReplica)}
	require.NoError(t, b.mergeAll(b.list()))
	duplicate := b.put(block, func(m *Meta) { m.Compaction.Sources = inputs })
	b.markLikeThanos(duplicate, "outdated block")
	got := b.sweepNow(b.list())
	require.NoError(t, errors.Join(got.Failures...))
	require.Equal(t, 3, got.Deleted)
}

func TestAnotherFailureDoesNotHideADamagedReplacement(t *testing.T) {
	b, _ := pairBeds(t)(t)
	require.NoError(t, b.mergeAll(b.list()))
	b.flipChunkBit(b.onlyLive().ID)
	other := b.put(secretBlock(t, false))
	require.NoError(t, os.WriteFile(b.pathOf(other, deletionMark), nil, 0o600))
	require.ErrorIs(t, errors.Join(b.sweepNow(b.list()).Failures...), ErrBadReplacement)
}
