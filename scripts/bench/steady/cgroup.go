package steady

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"

	"github.com/prometheus/procfs"
)

// MemoryLimit is the directory of a cgroup that limits the memory of its processes, including their page cache.
type MemoryLimit string

// NewMemoryLimit creates a cgroup. It needs root.
func NewMemoryLimit(bytes int64) (MemoryLimit, error) {
	self, err := procfs.Self()
	if err != nil {
		return "", err
	}
	groups, err := self.Cgroups()
	if err != nil {
		return "", err
	}
	parent, file := "/sys/fs/cgroup", "memory.max" // in version 2, only the root can have both processes and children
	for _, g := range groups {
		if slices.Contains(g.Controllers, "memory") {
			parent, file = filepath.Join("/sys/fs/cgroup/memory", g.Path), "memory.limit_in_bytes"
		}
	}
	dir := filepath.Join(parent, fmt.Sprint("muster-bench-", os.Getpid()))
	if err := os.Mkdir(dir, 0o700); err != nil {
		return "", fmt.Errorf("limit the memory, which needs root: %w", err)
	}
	if err := os.WriteFile(filepath.Join(dir, file), []byte(strconv.FormatInt(bytes, 10)), 0o600); err != nil {
		return "", errors.Join(fmt.Errorf("limit the memory: %w", err), os.Remove(dir))
	}
	return MemoryLimit(dir), nil
}

// Prefix returns the start of a command line that runs the following arguments in the cgroup.
func (l MemoryLimit) Prefix() []string {
	return []string{"sh", "-c", `echo $$ >"$0/cgroup.procs" && exec "$@"`, string(l)}
}

// Close removes the cgroup. Its processes must have exited.
func (l MemoryLimit) Close() error { return os.Remove(string(l)) }
