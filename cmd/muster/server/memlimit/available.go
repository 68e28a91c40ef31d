package memlimit

import (
	"io/fs"
	"path"
	"strconv"
	"strings"
)

// Available returns the memory available to this process in bytes, or 0 if it is unknown. That is
// the smallest limit of its cgroup and the parent cgroups, capped at the machine's memory. It reads
// /proc and /sys from the given file system.
func Available(root fs.FS) int64 {
	least := machineMemory(root)
	b, err := fs.ReadFile(root, "proc/self/cgroup")
	if err != nil {
		return least
	}
	for line := range strings.Lines(string(b)) {
		// A line is "0::/path" for cgroup v2, or like "4:memory:/path" for cgroup v1.
		_, rest, _ := strings.Cut(strings.TrimSpace(line), ":")
		controllers, group, ok := strings.Cut(rest, ":")
		if !ok {
			continue
		}
		switch controllers {
		case "":
			least = minLimit(least, groupMemory(root, "sys/fs/cgroup", group, "memory.max"))
			least = minLimit(least, groupMemory(root, "sys/fs/cgroup", group, "memory.high")) // above it, the kernel throttles the process
		case "memory":
			least = minLimit(least, groupMemory(root, "sys/fs/cgroup/memory", group, "memory.limit_in_bytes"))
		}
	}
	return least
}

// groupMemory returns the smallest memory limit of a cgroup and its parents. In a container the
// cgroup path is often the host's, so only some of the directories, or only the root, exist.
func groupMemory(root fs.FS, mount, group, file string) (least int64) {
	for at := path.Clean("/" + group); ; at = path.Dir(at) {
		if b, err := fs.ReadFile(root, path.Join(mount, at, file)); err == nil {
			n, _ := strconv.ParseInt(strings.TrimSpace(string(b)), 10, 64) // "max" parses as 0, which means no limit
			least = minLimit(least, n)
		}
		if at == "/" {
			return least
		}
	}
}

// machineMemory returns the machine's total memory in bytes, or 0 if it is unknown.
func machineMemory(root fs.FS) int64 {
	b, err := fs.ReadFile(root, "proc/meminfo")
	if err != nil {
		return 0
	}
	for line := range strings.Lines(string(b)) {
		if rest, ok := strings.CutPrefix(line, "MemTotal:"); ok {
			n, _ := strconv.ParseInt(strings.TrimSpace(strings.TrimSuffix(strings.TrimSpace(rest), "kB")), 10, 64)
			return n << 10
		}
	}
	return 0
}

// minLimit returns the smaller of two limits, where 0 means no limit.
func minLimit(a, b int64) int64 {
	if a <= 0 || b <= 0 {
		return max(a, b, 0)
	}
	return min(a, b)
}
