package blockdir

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"syscall"

	"github.com/muster-metrics/muster/tsdb/durable"
)

// TrimChunks makes the chunk files of the block in dir occupy only their content.
//
// Prometheus preallocates each chunk file, and truncates it when it is complete. btrfs keeps the whole allocation as
// long as a part of it is in use, and compresses no preallocated file. On btrfs, TrimChunks therefore replaces each
// file with a copy. A disk without room for a copy keeps the original.
//
// The copies are written in the directory scratch, which must not exist. A crash leaves each chunk file complete, and
// may leave scratch.
func TrimChunks(dir, scratch string) error {
	if !keepsAllocations(dir) {
		return nil
	}
	return copyChunks(dir, scratch)
}

func copyChunks(dir, scratch string) error {
	files, err := os.ReadDir(filepath.Join(dir, ChunksName))
	if err != nil {
		return err
	}
	err = os.Mkdir(scratch, 0o700)
	for i := 0; i < len(files) && err == nil; i++ {
		err = replaceByCopy(filepath.Join(dir, ChunksName, files[i].Name()), scratch)
	}
	if errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) {
		err = nil
	}
	if err = errors.Join(err, os.RemoveAll(scratch)); err != nil {
		return fmt.Errorf("copy chunk files: %w", err)
	}
	return nil
}

func replaceByCopy(path, scratch string) error {
	from, err := os.Open(path)
	if err != nil {
		return err
	}
	defer from.Close()
	to, err := os.Create(filepath.Join(scratch, filepath.Base(path)))
	if err != nil {
		return err
	}
	return durable.ReplaceBy(to, path, func(w io.Writer) error {
		// The wrappers keep Go from calling copy_file_range, which would share the allocation.
		_, err := io.CopyBuffer(struct{ io.Writer }{w}, struct{ io.Reader }{from}, make([]byte, 128<<10))
		return err
	})
}
