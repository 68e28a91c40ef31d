//go:build !linux

package consensus

import "os"

// allocate reserves size bytes of disk blocks for the file by writing zeros.
func allocate(f *os.File, size int64) error {
	block := make([]byte, 1<<20)
	for at := int64(0); at < size; at += int64(len(block)) {
		if _, err := f.WriteAt(block[:min(int64(len(block)), size-at)], at); err != nil {
			return err
		}
	}
	return f.Sync()
}
