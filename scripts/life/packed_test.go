package life

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/durable"
)

// plainAge is the age at which one member merges and packs its blocks. Only the longest retention exceeds it.
const plainAge = 12 * time.Hour

func (n *node) keepsPlain() bool { return n.cfg.Merges.Age == plainAge }

// assignMerges gives plainAge to the second node, and to a later one if no member has it.
func (c *cluster) assignMerges(n *node) {
	n.cfg.Merges = c.merges
	if c.merges.Widths != nil && c.added > 1 && !slices.ContainsFunc(c.nodes, (*node).keepsPlain) {
		n.cfg.Merges.Age = plainAge
	}
}

// archived returns a tenant's packed or plain blocks in the archives of some nodes.
func (t *tenant) archived(isPacked bool, nodes ...*node) (blocks []blockdir.Block) {
	for _, n := range nodes {
		dirs, _ := filepath.Glob(filepath.Join(n.cfg.DataDir, "tenants", t.name+".*", "archive", "*"))
		for _, dir := range dirs {
			if strings.Contains(filepath.Base(dir), blockdir.DamagedSuffix) || strings.HasSuffix(dir, durable.RemovedSuffix) {
				continue
			}
			if b, err := blockdir.Read(dir, blockdir.IDOf(dir)); err == nil && blockdir.IsPacked(dir) == isPacked {
				blocks = append(blocks, b)
			}
		}
	}
	return blocks
}

// anyOverlaps reports whether a block includes a time in [from, to].
func anyOverlaps(blocks []blockdir.Block, from, to int64) bool {
	return slices.ContainsFunc(blocks, func(b blockdir.Block) bool { return b.MinTime <= to && from < b.MaxTime })
}

// noteMixedReplicas counts a recovery in which the member with plainAge has a plain block for another member's packed one.
func (c *cluster) noteMixedReplicas() {
	i := slices.IndexFunc(c.nodes, (*node).keepsPlain)
	if i < 0 {
		return
	}
	t := c.tenants[0]
	plain := t.archived(false, c.nodes[i])
	if slices.ContainsFunc(t.archived(true, c.except(c.nodes[i])...), func(b blockdir.Block) bool { return anyOverlaps(plain, b.MinTime, b.MaxTime-1) }) {
		c.mixedRecoveries++
	}
}

func (c *cluster) checkPacking() {
	c.t.Logf("seed %d: %d merges packed their block, %d recoveries compared packed with plain replicas, and %d final deletions overlapped packed blocks",
		*seedFlag, c.packedMerges.Load(), c.mixedRecoveries, c.packedDeletions)
	if c.packedMerges.Load() == 0 {
		c.fail("no node has packed a block")
	}
	if c.mixedRecoveries == 0 {
		c.fail("no recovery has compared packed with plain replicas")
	}
}

// disturbPackedBlocks aims the actions conflict, series and files at packed blocks, if the run has them. It has its own random stream.
func (c *cluster) disturbPackedBlocks(names []string) {
	x := &chaos{cluster: c, random: rand.New(rand.NewPCG(*seedFlag, 8)), longest: time.Hour}
	if slices.Contains(names, "conflict") {
		x.sendConflictsAfter(shortMerges.Age, x.awaitPacked)
	}
	if slices.Contains(names, "series") {
		x.erasePackedSamples()
	}
	if slices.Contains(names, "files") {
		x.damagePackedBlock()
	}
}

// awaitPacked waits until a running node has a scrape's first series in a packed block.
func (c *cluster) awaitPacked(t *tenant, s scrape) {
	series := labels.MustNewMatcher(labels.MatchEqual, "id", strconv.Itoa(int(s.first)))
	c.await("the missed samples are packed", 2*blockTimeout, func() error {
		for _, b := range t.archived(true, c.running()...) {
			if hasSeries(b, series) {
				return nil
			}
		}
		return errors.New("no packed block has them")
	})
}

func hasSeries(b blockdir.Block, series *labels.Matcher) bool {
	open, err := blockdir.Open(b.Dir)
	if err != nil { // The node may have replaced the block.
		return false
	}
	defer open.Close()
	return open.Querier.Select(context.Background(), false, nil, series).Next()
}

// erasePackedSamples deletes some series of the newest packed block.
// They must leave the packed blocks, and the other samples must stay.
func (x *chaos) erasePackedSamples() {
	x.recover()
	t := x.tenants[0]
	var block blockdir.Block
	var series *labels.Matcher
	digit := x.random.IntN(10)
	x.await("a packed block has series to delete", blockTimeout, func() error {
		digit = (digit + 1) % 10
		series = labels.MustNewMatcher(labels.MatchRegexp, "id", ".*"+strconv.Itoa(digit))
		blocks := slices.DeleteFunc(t.archived(true, x.running()...), func(b blockdir.Block) bool { return !hasSeries(b, series) })
		if len(blocks) == 0 {
			return errors.New("none has")
		}
		block = slices.MaxFunc(blocks, func(a, b blockdir.Block) int { return cmp.Compare(a.MinTime, b.MinTime) })
		return nil
	})
	from, to := block.MinTime, block.MaxTime-1
	x.deleteBetween(t, digit, time.UnixMilli(from), time.UnixMilli(block.MaxTime).Add(time.Second), true)
	x.await("the packed samples are erased", 2*blockTimeout, func() error {
		blocks := t.archived(true, x.running()...)
		if slices.ContainsFunc(blocks, func(b blockdir.Block) bool { return from <= b.MinTime && b.MaxTime-1 <= to && hasSeries(b, series) }) {
			return errors.New("a packed block still has them")
		}
		return nil
	})
	x.recover()
}

// damagePackedBlock cuts the chunk file of a node's largest packed block in half. The repair must restore its samples.
func (x *chaos) damagePackedBlock() {
	x.recover()
	t := x.tenants[0]
	var holders []*node
	x.await("a node has a packed block", blockTimeout, func() error {
		holders = slices.DeleteFunc(x.running(), func(n *node) bool { return n.keepsPlain() || len(t.archived(true, n)) == 0 })
		if len(holders) == 0 {
			return errors.New("none has")
		}
		return nil
	})
	n := pick(x, holders)
	x.stop(n)
	largest := slices.MaxFunc(t.archived(true, n), func(a, b blockdir.Block) int { return int(a.Stats.NumSamples) - int(b.Stats.NumSamples) })
	path := filepath.Join(largest.Dir, blockdir.ChunksName, "000001")
	info, err := os.Stat(path)
	require.NoError(x.t, err)
	x.note("%s is damaged", path)
	require.NoError(x.t, os.Truncate(path, info.Size()/2))
	x.startDamaged(n)
	x.recover()
}

// TestALaterBucketGetsPlainBlocks adds a bucket to nodes with packed blocks. Prometheus must read each sample there.
func TestALaterBucketGetsPlainBlocks(t *testing.T) {
	s := stretched
	s.noBucket, s.merges = true, shortMerges
	simulate(t, s, 3, func(c *cluster) {
		kept := c.createTenant("kept", "default", "all", 2*day)
		c.sleep(plainAge + 2*blockDuration)
		c.recover()
		c.checkPacking()
		for _, n := range c.nodes {
			require.NotEmpty(t, kept.archived(true, n))
		}
		c.restartAll(c.bucket(), 0)
		c.finish()
	})
}
