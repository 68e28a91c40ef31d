package repair

import (
	"errors"
	"fmt"
	"testing"
	"time"

	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"

	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/tsdb"
)

// withoutValueSums sends digests as older releases do.
type withoutValueSums struct {
	grpc.ServerStreamingServer[peerpb.TenantDigest]
}

func (s withoutValueSums) Send(d *peerpb.TenantDigest) error {
	d.ValueSums = nil
	return s.ServerStreamingServer.Send(d)
}

func TestAMemberThatSendsNoValueSumsStillVotes(t *testing.T) {
	withCopiedEpochs(t, 3, 3, func(t *testing.T, b *testCluster) {
		c, n3, older := b.contest(false, 5, 5, 9), b.nodes[2], b.server(b.nodes[0])
		b.serve(b.nodes[0], stubDigests{digests: func(r *peerpb.DigestsRequest, stream grpc.ServerStreamingServer[peerpb.TenantDigest]) error {
			return older.Digests(r, withoutValueSums{stream})
		}})
		b.missing("n3", "n3", c.at, 1)
		require.NoError(t, n3.healer.round(t.Context()))
		require.Equal(t, []float64{1, 5}, c.stored(n3))
		require.Empty(t, c.differences())
	})
}

// limitedBlocks is a store that fails after it has written some blocks.
type limitedBlocks struct {
	Data
	left int
}

func (d *limitedBlocks) AddBlock(key tsdb.Key, write func(string) (promtsdb.BlockMeta, error)) error {
	return d.Data.AddBlock(key, func(dir string) (promtsdb.BlockMeta, error) {
		if d.left == 0 {
			return promtsdb.BlockMeta{}, errors.New("crashed")
		}
		meta, err := write(dir)
		d.left -= int(min(meta.Stats.NumSamples, 1))
		return meta, err
	})
}

// The target writes three blocks: the copy, and one for each tied value.
func TestTiedValuesSurviveACrashAfterEachBlockOfABackfill(t *testing.T) {
	for blocks := 1; blocks < 3; blocks++ {
		t.Run(fmt.Sprint(blocks), func(t *testing.T) {
			withCopiedEpochs(t, 3, 3, func(t *testing.T, b *testCluster) {
				c := b.contest(false, 5, 5, 9)
				b.loseDisk(0, time.Now())
				b.assign()
				b.nodes[0].copier.cfg.Data = &limitedBlocks{b.nodes[0].DB, blocks}
				require.ErrorContains(t, b.pass(b.nodes[0]), "crashed")
				b.reopen(0, nil)
				c.requireAnswer(0)
				b.copyEpochs()
				require.Len(t, b.blocks(b.nodes[0]), 3)
				require.Equal(t, []float64{1, 5, 9}, c.stored(b.nodes[0]))
			})
		})
	}
}
