package custody

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/tsdb"
)

// TestABlockThatIsArchivedMeanwhileIsSent moves blocks after they were listed and before they
// are sent.
func TestABlockThatIsArchivedMeanwhileIsSent(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t)
		want := b.write()
		var log bytes.Buffer
		b.cfg.Log = slog.New(slog.NewTextHandler(&log, nil))
		moved := 0
		b.cfg.Dial = func(ctx context.Context, node string) (*grpc.ClientConn, error) {
			dir := b.nodes["n3"].DB.Path(b.key)
			blocks, err := tsdb.BlocksIn(dir)
			require.NoError(t, err)
			require.NoError(t, os.MkdirAll(filepath.Join(dir, "archive"), 0o700))
			for _, block := range blocks {
				if filepath.Dir(block.Dir) == dir {
					moved++
					name := fmt.Sprintf("%s.%d.%d", block.ULID, block.MinTime, block.MaxTime)
					require.NoError(t, os.Rename(block.Dir, filepath.Join(dir, "archive", name)))
				}
			}
			return b.Dial(ctx, node)
		}
		b.leaver = NewEvacuator(b.cfg)
		b.remove()
		b.leaver.step(t.Context())
		require.NotZero(t, moved)
		require.True(t, b.emptied(), b.progress())
		require.Equal(t, want, b.kept("n2"))
		require.Empty(t, log.String())
	})
}

// TestARemovedNodeReportsNoFailure removes the node before it gets the answer to its last
// command.
func TestARemovedNodeReportsNoFailure(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t)
		b.write()
		var log bytes.Buffer
		b.cfg.Log = slog.New(slog.NewTextHandler(&log, nil))
		b.cfg.Propose = func(ctx context.Context, cmd *clusterpb.Command) (*clusterpb.ProposeResponse, error) {
			answer, err := b.Propose(ctx, cmd)
			if b.emptied() {
				return nil, &state.DismissedError{Dismissal: &clusterpb.Dismissal{Kind: clusterpb.Dismissal_REMOVED, Node: "n3"}}
			}
			return answer, err
		}
		b.leaver = NewEvacuator(b.cfg)
		b.remove()
		b.leaver.step(t.Context())
		require.True(t, b.emptied(), b.progress())
		require.Empty(t, log.String())
	})
}
