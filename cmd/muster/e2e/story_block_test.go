package e2e

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cmd/muster/server"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// TestOneCopyReachesTheBucket writes two windows with a short block duration. A replica is down from
// the middle of the second window until the others have uploaded it. The bucket must have one block
// for each window, and each sample once.
func TestOneCopyReachesTheBucket(t *testing.T) {
	for _, nodes := range []int{3, 5} {
		t.Run(fmt.Sprint(nodes, " nodes"), func(t *testing.T) {
			inBubble(t, func(t *testing.T) { oneCopyReachesTheBucket(t, nodes) })
		})
	}
}

func oneCopyReachesTheBucket(t *testing.T, nodes int) {
	const window = 10 * time.Second
	bucket := t.TempDir()
	b := slottedBed(t, nodes, 3, fewSlots, func(c *server.Config) {
		c.BlockDuration, c.RepairSettle = window, 500*time.Millisecond
		c.Bucket = fmt.Appendf(nil, "{type: FILESYSTEM, config: {directory: %q}}", bucket)
	})
	written, last := uint64(0), nodes-1
	write := func() {
		b.write(0, "a", batch("m", 20, time.Now().UnixMilli())...)
		written += 20
		<-time.After(time.Millisecond)
	}
	requireOneCopy := func(blocks int, up []*running) {
		<-time.After(3 * window)
		testkit.Eventually(b.t, "all blocks are shipped", func() error {
			for _, n := range up {
				if waiting := n.node.Bucket.Shipper.Pending(); waiting > 0 {
					return fmt.Errorf("%d blocks wait on %s", waiting, n.cfg.Name)
				}
			}
			return nil
		})
		samples, err := bucketSamples(bucket)
		require.NoError(t, err)
		require.Equal(t, map[string]uint64{b.nodes[0].node.Cluster.State().Cluster().GetId(): written}, samples)
		require.Len(t, bucketMetas(t, bucket), blocks)
	}
	nextWindow := func() { <-time.After(time.Until(time.Now().Truncate(window).Add(window))) }
	nextWindow()
	write()
	write()
	requireOneCopy(1, b.nodes)

	nextWindow()
	write()
	b.stop(last)
	write()
	requireOneCopy(2, b.nodes[:last])
	b.start(last)
	b.settle()
	requireOneCopy(2, b.nodes)
	for i := range b.nodes { // the samples also remain on the nodes
		require.Equal(t, map[string]float64{"{}": float64(written)}, b.query(i, "-t", "a", "sum(count_over_time(m[1h]))"))
	}
}

// bucketSamples counts the samples of tenant "a" in the bucket, by replica label. It returns an
// error if a block's files do not match its meta.json.
func bucketSamples(bucket string) (map[string]uint64, error) {
	metas, err := filepath.Glob(filepath.Join(bucket, "*", "meta.json"))
	if err != nil {
		return nil, err
	}
	samples := map[string]uint64{}
	for _, file := range metas {
		raw, err := os.ReadFile(file)
		if err != nil {
			return nil, err
		}
		var m struct {
			Stats  struct{ NumSamples uint64 }
			Thanos struct {
				Labels map[string]string
				Source string
				Files  []struct {
					RelPath   string `json:"rel_path"`
					SizeBytes int64  `json:"size_bytes"`
				}
			}
		}
		if err := json.Unmarshal(raw, &m); err != nil {
			return nil, fmt.Errorf("%s: %w", file, err)
		}
		if m.Thanos.Labels["tenant_id"] != "a" || m.Thanos.Source != "receive" {
			return nil, fmt.Errorf("%s: labels %v, source %q", file, m.Thanos.Labels, m.Thanos.Source)
		}
		for _, f := range m.Thanos.Files {
			st, err := os.Stat(filepath.Join(filepath.Dir(file), f.RelPath))
			if err != nil {
				return nil, err
			}
			if f.SizeBytes != 0 && st.Size() != f.SizeBytes {
				return nil, fmt.Errorf("%s has %d bytes, its meta.json says %d", f.RelPath, st.Size(), f.SizeBytes)
			}
		}
		samples[m.Thanos.Labels["receive_replica"]] += m.Stats.NumSamples
	}
	return samples, nil
}
