package consensus

import (
	"os"
	"syscall"
)

// allocate reserves size bytes of disk blocks for the file.
func allocate(f *os.File, size int64) error {
	return syscall.Fallocate(int(f.Fd()), 0, 0, size)
}
