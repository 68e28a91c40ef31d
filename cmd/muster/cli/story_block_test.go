package cli

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cmd/muster/server"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// TestBlocksReachTheBucket writes to a cluster with a very short block duration, stops writing, and
// waits until every replica has uploaded the idle tenant's blocks.
func TestBlocksReachTheBucket(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		bucket := t.TempDir()
		b := slottedBed(t, 4, 3, fewSlots, func(c *server.Config) {
			c.BlockDuration = 10 * time.Second
			c.Bucket = fmt.Appendf(nil, "{type: FILESYSTEM, config: {directory: %q}}", bucket)
		})
		start := time.Now().UnixMilli()
		for round := range int64(3) {
			b.write(int(round), "a", batch("m", 20, start+round)...)
		}
		// Each node's blocks must contain exactly the series whose slots the node holds.
		want := map[string]uint64{}
		st := b.nodes[0].node.Cluster.State()
		r := st.RingByID(st.Tenant("a").GetRoute().GetRing())
		for _, s := range batch("m", 20, start) {
			for _, n := range b.owners(r, "a", s.labels) {
				want[fmt.Sprintf("n%d", n+1)] += 3
			}
		}
		testkit.Eventually(b.t, "the samples of each replica are in the bucket", func() error {
			samples, err := bucketSamples(bucket)
			if err != nil {
				return err
			}
			if !maps.Equal(samples, want) {
				return fmt.Errorf("%v, want %v", samples, want)
			}
			return nil
		})
		// The samples also remain on the nodes, and queries return each sample once.
		for i := range b.nodes {
			require.Equal(t, map[string]float64{"{}": 60}, b.query(i, "-t", "a", fmt.Sprintf("sum(count_over_time(m[1h] @ %d))", start/1000+5)))
		}
	})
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
