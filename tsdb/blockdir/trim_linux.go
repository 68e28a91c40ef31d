package blockdir

import "golang.org/x/sys/unix"

// keepsAllocations reports whether dir is on a file system on which truncating a file may free no space.
func keepsAllocations(dir string) bool {
	var fs unix.Statfs_t
	return unix.Statfs(dir, &fs) == nil && uint32(fs.Type) == unix.BTRFS_SUPER_MAGIC
}
