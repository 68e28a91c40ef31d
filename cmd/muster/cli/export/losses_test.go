package export

import (
	"bytes"
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
)

// replaceGoneByTwin leaves the tenant with as many samples of the time of lostBlock as the block had.
func (b *backup) replaceGoneByTwin() {
	b.Delete("__name__", "gone", 0, b.now)
	b.add("twin", apitest.Sample{T: state.RoundDown(b.now-10*hour, widths[0]) + 1})
}

func TestALossWithEqualCountsIsReportedAfterAnInterruption(t *testing.T) {
	b := newBackup(t)
	b.lostBlock()
	b.replaceGoneByTwin()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	_, err := b.try(ctx, func(o *Options) {
		o.Notef = func(format string, args ...any) {
			if len(args) > 0 && args[0] == "exported" {
				cancel()
			}
		}
	})
	require.ErrorIs(t, err, context.Canceled)
	require.Len(t, b.export().Lost, 1, "no run has reported that the directory lacks the series gone")
}

func TestTheCopyOfABlockWhoseLossHasEqualCountsIsMerged(t *testing.T) {
	b := newBackup(t)
	putBack := b.lostBlock()
	b.replaceGoneByTwin()
	require.Len(t, b.export().Lost, 1)
	putBack() // as the warning advises
	got, err := b.try(t.Context())
	require.NoError(t, err)
	require.NotContains(t, b.warnings, "that no export has written")
	require.EqualValues(t, 3, got.Samples)
}

func TestEqualCountsDoNotEndTheLossOfAVerifiedBlockOfAnOldCLI(t *testing.T) {
	b := newBackup(t)
	putBack := b.lostBlock()
	putBack()
	b.asRelease080()
	b.requireComplete() // reads the whole block
	require.NoError(t, os.RemoveAll(b.blocks()[0]))
	b.replaceGoneByTwin()
	require.Len(t, b.export().Lost, 1)
}

func TestABlockWithADamagedVersionIsWrittenAgain(t *testing.T) {
	b := newBackup(t)
	b.write("m", 10, 9, 1)
	b.requireComplete()
	file := filepath.Join(b.blocks()[0], "meta.json")
	text, err := os.ReadFile(file)
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(file, bytes.Replace(text, []byte(`"version"`), []byte(`"wersion"`), 1), 0o600))
	require.Equal(t, 1, b.requireComplete().WrittenBlocks)
	require.Equal(t, 1, strings.Count(b.warnings, "is damaged"))
}
