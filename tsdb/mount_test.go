//go:build integration

package tsdb

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"go.uber.org/goleak"

	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/tsdb/oslimit"
)

// smallDisk mounts a tmpfs of the given size.
func smallDisk(t *testing.T, size string) string {
	t.Helper()
	dir := t.TempDir()
	if err := unix.Mount("tmpfs", dir, "tmpfs", 0, "mode=0700,size="+size); err != nil {
		testkit.Missing(t, "the privilege to mount a tmpfs: "+err.Error())
	}
	t.Cleanup(func() {
		if err := unix.Unmount(dir, 0); err != nil {
			t.Error(err)
		}
	})
	return dir
}

// fill fills the disk until only the given number of bytes is free. The returned function frees the
// space again.
func fill(t *testing.T, dir string, keep int64) (free func()) {
	t.Helper()
	path := filepath.Join(dir, "ballast")
	var st unix.Statfs_t
	require.NoError(t, unix.Statfs(dir, &st))
	require.NoError(t, os.WriteFile(path, make([]byte, int64(st.Bavail)*st.Bsize-keep), 0o600))
	return func() {
		require.NoError(t, os.Remove(path))
	}
}

// failingDisk mounts a separate file system. The returned function makes it read-only, as an I/O
// error would.
func failingDisk(t *testing.T) (dir string, fail func()) {
	t.Helper()
	image, dir := filepath.Join(t.TempDir(), "image"), t.TempDir()
	require.NoError(t, os.WriteFile(image, nil, 0o600))
	require.NoError(t, os.Truncate(image, 400<<20))
	for _, line := range [][]string{{"mkfs.ext4", "-q", "-F", image}, {"mount", "-o", "loop,errors=remount-ro", image, dir}} {
		if out, err := exec.CommandContext(t.Context(), line[0], line[1:]...).CombinedOutput(); err != nil {
			testkit.Missing(t, fmt.Sprintf("ext4 on a loop device: %s: %v: %s", line[0], err, out))
		}
	}
	t.Cleanup(func() {
		if err := unix.Unmount(dir, unix.MNT_DETACH); err != nil {
			t.Error(err)
		}
	})
	var st unix.Stat_t
	require.NoError(t, unix.Stat(dir, &st))
	device, err := os.Readlink(fmt.Sprintf("/sys/dev/block/%d:%d", unix.Major(st.Dev), unix.Minor(st.Dev)))
	if err != nil {
		testkit.Missing(t, "the loop device in /sys: "+err.Error())
	}
	trigger := filepath.Join("/sys/fs/ext4", filepath.Base(device), "trigger_fs_error")
	if _, err := os.Stat(trigger); err != nil {
		testkit.Missing(t, "the error trigger of ext4: "+err.Error())
	}
	return dir, func() {
		require.NoError(t, os.WriteFile(trigger, []byte("a test"), 0))
	}
}

func TestReserveFailsAppendsBeforeTheDiskIsFull(t *testing.T) {
	dir := smallDisk(t, "160m")
	reg := prometheus.NewRegistry()
	db := reopenDB(t, Config{Dir: filepath.Join(dir, "tsdb"), MinFree: 80 << 20, Reg: reg})
	base := start.UnixMilli()
	mustStore(t, db, series{metric("up"), []sample{{base, 1}}})
	free := fill(t, dir, 79<<20)
	out := []Outcome{99}
	if _, _, err := db.Append(t.Context(), acme, shareOf(series{metric("up"), []sample{{base + 1, 2}}}), false, false, out); !errors.Is(err, oslimit.ErrDiskFull) {
		t.Fatalf("error %v", err)
	}
	expect(t, out, Failed)
	expectHeld(t, db, `{__name__="up"}`, sample{base, 1})
	// Compaction may use the reserved disk space.
	require.NoError(t, db.Cut(t.Context(), acme))
	free()
	mustStore(t, db, series{metric("up"), []sample{{base + 1, 2}}})
	expectHeld(t, db, `{__name__="up"}`, sample{base, 1}, sample{base + 1, 2})
}

// Without reserved space, the WAL write itself hits the full disk.
func TestFullDiskFailsAppends(t *testing.T) {
	disk := smallDisk(t, "24m")
	cfg := Config{Dir: filepath.Join(disk, "tsdb"), MinFree: -1}
	db := New(cfg)
	db.SetTenants([]Settings{{Key: acme}}, nil)
	require.NoError(t, db.Open(t.Context()))
	base := start.UnixMilli()
	var want []sample
	for i := range int64(20) {
		want = append(want, sample{base + i*1000, float64(i)})
	}
	mustStore(t, db, series{metric("up"), want})
	mustStore(t, db, series{metric("up"), []sample{{base - 1, -1}}}) // this out-of-order sample opens the write-behind log
	want = append([]sample{{base - 1, -1}}, want...)
	free := fill(t, disk, 0)

	// Small writes fit into the WAL's last page for a while, and must fail after that.
	failed := false
	for i := int64(0); i < 3000 && !failed; i++ {
		at := base + 100_000 + i
		next := sample{at, float64(i)}
		out := []Outcome{99}
		_, _, err := db.Append(t.Context(), acme, shareOf(series{metric("up"), []sample{next}}), false, false, out)
		switch {
		case out[0] == Stored && err == nil:
			want = append(want, next)
		case out[0] == Failed && err != nil:
			failed = true
		default:
			t.Fatalf("outcome %v, error %v", out[0], err)
		}
	}
	if !failed {
		t.Fatal("a full disk accepts all samples")
	}
	contains(t, db, want) // the tenant can still be queried
	out := []Outcome{99}
	if _, _, err := db.Append(t.Context(), acme, shareOf(series{metric("up"), []sample{{base + 200_000, 1}}}), false, false, out); err == nil || out[0] != Failed {
		t.Fatalf("outcome %v, error %v", out[0], err)
	}

	free()
	again := sample{base + 300_000, 1}
	testkit.Until(t, "writes succeed again", func() bool {
		out := []Outcome{99}
		_, _, err := db.Append(t.Context(), acme, shareOf(series{metric("up"), []sample{again}}), false, false, out)
		return err == nil && out[0] == Stored
	})
	want = append(want, again)
	contains(t, db, want)
	closeDB(t, db)
	db = New(cfg)
	db.SetTenants([]Settings{{Key: acme}}, nil)
	require.NoError(t, db.Open(t.Context()))
	contains(t, db, want)
	closeDB(t, db)
}

// When the disk becomes read-only after an error, the process keeps running, refuses samples and
// still serves queries.
func TestAReadOnlyDiskCanStillBeRead(t *testing.T) {
	disk, fail := failingDisk(t)
	c := newClock(start)
	db := New(Config{Dir: filepath.Join(disk, "tsdb"), MinFree: -1, Now: c.now, BlockDuration: time.Minute})
	db.SetTenants([]Settings{{Key: acme}}, nil)
	require.NoError(t, db.Open(t.Context()))
	base := start.UnixMilli()
	mustStore(t, db, noisy(base, 400)...)
	mustStore(t, db, noisy(base-5000, 20)...)
	want := held(t, db, acme)

	fail()
	refused(t, db, base+10_000)
	db.mapAll()
	refused(t, db, base+10_001)
	for range 3 {
		c.advance(time.Hour)
		db.cutDue(t.Context())
		db.retainAll(t.Context())
		db.syncAll()
		refused(t, db, base+10_002)
		sameHeld(t, db, want)
	}
	if why, all := db.RefusalReason(); why == "" || !all {
		t.Error("no trouble is reported")
	}
	_ = db.Close() // a clean close is impossible on a read-only disk
	unclosed = append(unclosed, goleak.IgnoreCurrent())
}

// If there is no space for a block, no series is dropped, and the tenant continues.
func TestAFullDiskPreventsAnEviction(t *testing.T) {
	disk := smallDisk(t, "192m")
	db := reopenDB(t, Config{Dir: filepath.Join(disk, "tsdb"), MinFree: -1})
	base := start.UnixMilli()
	mustStore(t, db, hosts(50, base, 1)...)
	want := held(t, db, acme)
	free := fill(t, disk, 2*blockSegment-1)
	if got, err := db.EvictMoved(t.Context(), acme, 0, everything); err == nil || got.Series != 0 {
		t.Fatalf("evicted %+v, error %v", got, err)
	}
	free()
	// Simulate the disk filling up after the space check, so that the TSDB's block write fails.
	free = fill(t, disk, 1<<20)
	e := engineOf(t, db)
	sel, err := selectSeries(t.Context(), e.db.Head(), everything)
	require.NoError(t, err)
	err = e.compactSelected(sel)
	if err == nil || err.Error()[:len(msgBlockFailed)] != msgBlockFailed {
		t.Fatalf("error %v", err)
	}
	if n := countMissing(e.db.Head(), sel.refs); n != 0 {
		t.Fatalf("%d series dropped", n)
	}
	sameHeld(t, db, want)
	free()
	mustStore(t, db, hosts(50, base+1, 2)...)
	evict(t, db, everything, Evicted{50, 50})
}

// Out-of-order compaction first m-maps the chunks, and the TSDB panics if the disk is full.
func TestLateSamplesAreNotCutOnAFullDisk(t *testing.T) {
	disk := smallDisk(t, "24m")
	db := reopenDB(t, Config{Dir: filepath.Join(disk, "tsdb"), MinFree: -1})
	base := start.UnixMilli()
	mustStore(t, db, noisy(base, 1)...)
	mustStore(t, db, noisy(base-1000, 20)...)
	want := held(t, db, acme)
	free := fill(t, disk, 0)
	if err := cutLateOnly(t, engineOf(t, db)); !errors.Is(err, oslimit.ErrDiskFull) {
		t.Errorf("error %v", err)
	}
	sameHeld(t, db, want)
	free()
	mustStore(t, db, noisy(base-500, 1)...)
}
