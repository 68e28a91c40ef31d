package life

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/thanos-io/objstore"

	"github.com/oklog/ulid/v2"

	"github.com/muster-metrics/muster/cluster/timing"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
)

// watchInterval is the time between two rounds of watchBucket.
const watchInterval = 20 * time.Minute

// everyAlone runs rounds of work on the bucket until the test ends. With an offset of a few nanoseconds that no
// other caller uses, no node, check or action touches the bucket at the instant of a round.
func (c *cluster) everyAlone(interval, offset time.Duration, round func() error) {
	var running sync.WaitGroup
	c.t.Cleanup(running.Wait)
	running.Go(func() {
		time.Sleep(offset)
		timing.Every(c.t.Context(), interval, func() {
			if err := round(); err != nil {
				c.fail("in the bucket, %v", err)
			}
		})
	})
}

// watchBucket checks new blocks and advances the bucket's clock until the test ends.
func (c *cluster) watchBucket() {
	var blocks []apitest.Block
	c.everyAlone(watchInterval, 61*time.Nanosecond, func() error {
		blocks, _ = apitest.ListBlocks(c.bucket(), blocks...) // The bucket may be broken.
		return errors.Join(c.checkUploads(blocks), c.ageGarbage(watchInterval))
	})
}

// checkUploads checks and counts the samples of each uploaded block once, because a compaction could discard a
// wrong duplicate.
func (c *cluster) checkUploads(blocks []apitest.Block) error {
	for _, t := range c.liveTenants() {
		for _, b := range blocks {
			var checked bool
			t.change(func() { _, checked = t.uploads[b.ID] })
			if checked || !slices.Equal(b.Sources, []ulid.ULID{b.ID}) || !t.ownsBlock(b) {
				continue
			}
			samples := found{}
			if err := t.collectBlock(c.blockDir(b), samples); err != nil {
				return fmt.Errorf("block %s: %w", b.ID, err)
			}
			t.change(func() { t.uploads[b.ID] = len(samples) })
		}
	}
	return nil
}

// bucketFiles returns the directory that has the bucket's files, even during a bucket outage.
func (c *cluster) bucketFiles() string {
	if exists(c.bucket()) {
		return c.bucket()
	}
	return filepath.Join(c.Dir, "mount.away", "bucket")
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// eachGarbageFile calls f for each deletion mark, and for each file of an unmarked block without meta.json.
func (c *cluster) eachGarbageFile(f func(path string, modified time.Time) error) error {
	visit := func(path string, info fs.FileInfo, err error) error {
		if err != nil || info.IsDir() {
			return err
		}
		return f(path, info.ModTime())
	}
	dirs, err := filepath.Glob(filepath.Join(c.bucketFiles(), "0*"))
	for _, dir := range dirs {
		if mark := filepath.Join(dir, "deletion-mark.json"); exists(mark) {
			err = errors.Join(err, filepath.Walk(mark, visit))
		} else if !exists(filepath.Join(dir, "meta.json")) {
			err = errors.Join(err, filepath.Walk(dir, visit))
		}
	}
	return err
}

// ageGarbage makes the files older whose age a node checks before a deletion, because the file system uses the
// real clock.
func (c *cluster) ageGarbage(by time.Duration) error {
	return c.eachGarbageFile(func(path string, modified time.Time) error {
		return os.Chtimes(path, time.Time{}, modified.Add(-by))
	})
}

func (c *cluster) wrapBucket(b objstore.Bucket) objstore.Bucket {
	return simulatedTimes{proxiedBucket{c.bucketFaults.Wrap(b), &c.blips}, &c.bucketFaults}
}

// simulatedTimes converts the modification times of blocks' files to the simulation's clock while the bucket is full.
// A node cannot read the bucket's clock then, and compares them with its own.
type simulatedTimes struct {
	objstore.Bucket
	faults *apitest.BucketFaults
}

func (b simulatedTimes) Attributes(ctx context.Context, name string) (objstore.ObjectAttributes, error) {
	attrs, err := b.Bucket.Attributes(ctx, name)
	if err != nil || !b.faults.Full.Load() || strings.HasPrefix(name, "muster/") || strings.HasSuffix(name, "/meta.json") {
		return attrs, err
	}
	var now syscall.Timeval
	err = syscall.Gettimeofday(&now)
	attrs.LastModified = time.Now().Add(attrs.LastModified.Sub(time.Unix(now.Unix())))
	return attrs, err
}
