//go:build integration

package e2e

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/golang/snappy"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/consensus"
	"github.com/muster-metrics/muster/cmd/muster/server"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// TestFullDisksAreNoHealth fills the disks of all nodes, so that all writes are refused. The status
// must report this, and must not claim that a node can be stopped safely.
func TestFullDisksAreNoHealth(t *testing.T) {
	t.Parallel()
	disk := t.TempDir()
	if err := syscall.Mount("tmpfs", disk, "tmpfs", 0, "size=200m,mode=0700"); err != nil { // this file system is smaller than the free space that a node requires
		testkit.Missing(t, "the right to mount a tmpfs: "+err.Error())
	}
	t.Cleanup(func() { _ = syscall.Unmount(disk, syscall.MNT_DETACH) })
	b := emptyBed(t, 3, func(cfg *server.Config) { cfg.DataDir = filepath.Join(disk, cfg.Name) })
	for i := range b.nodes {
		b.start(i)
	}
	b.cli(0, "cluster", "init", "--name", "test", "--tenant-auth", "header", "--slots", fmt.Sprint(fewSlots))
	for i := 1; i < 3; i++ {
		b.join(i, b.token(0), 0)
	}
	testkit.Eventually(b.t, "no node may fail, and the cluster is not healthy", func() error {
		out, _, code := b.try(1, "cluster", "status")
		if code != exitUnhealthy || !strings.Contains(out, "UNHEALTHY  failure tolerance 0") || !strings.Contains(out, "writes to 256 of 256 slots get 503") {
			return fmt.Errorf("exit %d: %s", code, out)
		}
		return nil
	})
	status, text := b.post(0, "a", snappy.Encode(nil, body(batch("m", 1, time.Now().UnixMilli())...)))
	require.Equal(t, 503, status, text)
	_, msg, code := b.try(0, "cluster", "drain", "n3")
	require.Equal(t, exitConflict, code, msg)
	require.Contains(t, msg, "refuses samples")
}

// A disk that is too full for samples and for other changes still accepts a shorter retention,
// which takes effect without the deletion delay.
func TestAFullDiskAcceptsAShorterRetention(t *testing.T) {
	t.Parallel()
	disk := t.TempDir()
	if err := syscall.Mount("tmpfs", disk, "tmpfs", 0, "size=500m,mode=0700"); err != nil {
		testkit.Missing(t, "the right to mount a tmpfs: "+err.Error())
	}
	t.Cleanup(func() { _ = syscall.Unmount(disk, syscall.MNT_DETACH) })
	b := slottedBed(t, 1, 1, fewSlots, shortBlocks, func(cfg *server.Config) { cfg.DataDir = filepath.Join(disk, "n1") })
	b.dir = disk
	b.oldBlock("a", 10*time.Hour)
	free, err := consensus.FreeBytes(disk)
	require.NoError(t, err)
	filler, err := os.Create(filepath.Join(disk, "filler"))
	require.NoError(t, err)
	defer filler.Close()
	require.NoError(t, syscall.Fallocate(int(filler.Fd()), 0, 0, free-30<<20))
	_, msg, _ := b.try(0, "tenant", "create", "b")
	require.Contains(t, msg, "nearly full")
	b.cli(0, "tenant", "set", "a", "--retention", "5h")
	testkit.Eventually(b.t, "the block is deleted", func() error { return b.hasBlocks("a", 0) })
}

// A stopped node's disk fills up to the last byte, mostly with a block that the bucket has. The node must
// start, drop the block and accept samples, without an operator.
func TestANodeStartsOnAFullDiskAndDropsUploadedBlocks(t *testing.T) {
	t.Parallel()
	disk, bucket := t.TempDir(), t.TempDir()
	// The disk is large until the node stops. With less than 512 MiB free, the node would drop the block before that.
	if err := syscall.Mount("tmpfs", disk, "tmpfs", 0, "size=2g,mode=0700"); err != nil {
		testkit.Missing(t, "the right to mount a tmpfs: "+err.Error())
	}
	t.Cleanup(func() { _ = syscall.Unmount(disk, syscall.MNT_DETACH) })
	b := slottedBed(t, 1, 1, fewSlots, shortBlocks, func(cfg *server.Config) {
		cfg.DataDir, cfg.Bucket = filepath.Join(disk, "n1"), fmt.Appendf(nil, "{type: FILESYSTEM, config: {directory: %q}}", bucket)
	})
	b.dir = disk
	b.cli(0, "settings", "set", "history=off")
	b.write(0, "a", batch("m", 1, time.Now().UnixMilli())...)
	b.write(0, "a", batch("m", 1, time.Now().Add(-time.Hour).UnixMilli())...)
	b.cutAndShip("a")
	var archived []string
	testkit.Eventually(b.t, "the late block is archived", func() error {
		if archived, _ = filepath.Glob(filepath.Join(disk, "n1", "tenants", "a.*", "archive", "*")); len(archived) == 0 {
			return os.ErrNotExist
		}
		return nil
	})
	b.stop(0)
	require.NoError(t, syscall.Mount("tmpfs", disk, "tmpfs", syscall.MS_REMOUNT, "size=500m"))
	filler, err := os.Create(filepath.Join(archived[0], "filler"))
	require.NoError(t, err)
	free, err := consensus.FreeBytes(disk)
	require.NoError(t, err)
	require.NoError(t, errors.Join(syscall.Fallocate(int(filler.Fd()), 0, 0, free), filler.Close()))

	b.start(0)
	testkit.Eventually(b.t, "samples are accepted", func() error {
		if status, text := b.post(0, "a", snappy.Encode(nil, body(batch("m", 1, time.Now().UnixMilli())...))); status/100 != 2 {
			return fmt.Errorf("%d: %s", status, text)
		}
		return nil
	})
	_, msg, _ := b.try(0, "query", "-t", "a", "m[2h]")
	require.Contains(t, msg, "a node has dropped their blocks for disk space")
}

// A disk that is smaller than the retention needs stays just below the free space at which the node drops blocks.
func TestANodeWithoutSpareSpaceCompactsTheBucket(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := &historyBed{bucket: t.TempDir()}
		b.bed = emptyBed(t, 1, b.configure)
		disk := b.nodes[0].cfg.DataDir
		require.NoError(t, os.MkdirAll(disk, 0o700))
		if err := syscall.Mount("tmpfs", disk, "tmpfs", 0, "size=2g,mode=0700"); err != nil {
			testkit.Missing(t, "the right to mount a tmpfs: "+err.Error())
		}
		t.Cleanup(func() {
			b.stop(0)
			_ = syscall.Unmount(disk, syscall.MNT_DETACH)
		})
		b.form(1, fewSlots)
		b.cli(0, "tenant", "create", "a")
		b.cli(0, "settings", "set", "history=read", "deletion_delay=0") // imports are not merged while they can be undone
		b.importOld(twoMonths + time.Hour)
		b.importOld(twoMonths + 2*time.Hour)
		free, err := consensus.FreeBytes(disk)
		require.NoError(t, err)
		size := fmt.Sprintf("size=%d", (2<<30)-free+(507<<20))
		require.NoError(t, syscall.Mount("tmpfs", disk, "tmpfs", syscall.MS_REMOUNT, size))
		time.Sleep(time.Minute)
		require.Negative(t, b.nodes[0].node.TSDB.Space().Spare())

		b.cli(0, "settings", "set", "history=manage")
		b.await("the blocks are merged", func() bool { return b.marks() == 2 })
		require.Equal(t, "4000 complete", b.result(0))
	})
}
