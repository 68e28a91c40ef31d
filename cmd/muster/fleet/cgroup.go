package fleet

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"time"
)

// coresPeriod is the period of the CPU quota. With the kernel's default of 100 ms, a busy node
// could be throttled for most of a period.
const coresPeriod = 10 * time.Millisecond

// cgroup is a control group that limits the CPU of one process, to simulate a small machine.
// Without the limit, adding a node would add no capacity.
type cgroup struct {
	dir  string
	lift func() error // removes the CPU limit
}

// cgroupMounts lists the cgroup file systems to try, v2 first. cgroup v1 has a separate file for
// the period.
var cgroupMounts = []struct {
	root, bound, period string
	text                func(quota, period int64) string
	none                string
}{
	{"/sys/fs/cgroup", "cpu.max", "", func(q, p int64) string { return fmt.Sprintf("%d %d", q, p) }, "max"},
	{"/sys/fs/cgroup/cpu", "cpu.cfs_quota_us", "cpu.cfs_period_us", func(q, _ int64) string { return strconv.FormatInt(q, 10) }, "-1"},
}

// newCgroup creates a cgroup with a CPU quota.
func newCgroup(name string, cores float64) (*cgroup, error) {
	period := coresPeriod.Microseconds()
	quota := max(int64(cores*float64(period)), 1000) // 1 ms is the kernel's minimum quota
	var failed []error
	for _, at := range cgroupMounts {
		g := &cgroup{dir: filepath.Join(at.root, name)}
		g.lift = func() error { return writeTo(filepath.Join(g.dir, at.bound), at.none) }
		err := os.Mkdir(g.dir, 0o700)
		if err == nil && at.period != "" {
			err = writeTo(filepath.Join(g.dir, at.period), strconv.FormatInt(period, 10))
		}
		if err == nil {
			err = writeTo(filepath.Join(g.dir, at.bound), at.text(quota, period))
		}
		if err == nil {
			return g, nil
		}
		failed = append(failed, err)
		_ = os.Remove(g.dir)
	}
	return nil, fmt.Errorf("limit the node's CPU: %w", errors.Join(failed...))
}

// writeTo writes text to an existing cgroup file.
func writeTo(path, text string) error {
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = f.WriteString(text)
	return errors.Join(err, f.Close())
}

// add moves a process into the cgroup.
func (g *cgroup) add(pid int) error {
	return writeTo(filepath.Join(g.dir, "cgroup.procs"), strconv.Itoa(pid))
}

// Close removes the cgroup. Its process must have exited.
func (g *cgroup) Close() error { return os.Remove(g.dir) }

// CanLimitCPU returns an error if this process is not allowed to create cgroups.
func CanLimitCPU() error {
	g, err := newCgroup(fmt.Sprintf("muster-%d-try", os.Getpid()), 1)
	if err != nil {
		return err
	}
	return g.Close()
}
