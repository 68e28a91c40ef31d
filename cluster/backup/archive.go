package backup

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/tsdb/durable"
)

// SaveArchive saves the snapshot archive that the write callback produces to a file with mode 0600.
// The archive is synced, read back and verified before it is renamed to path.
func SaveArchive(path string, write func(io.Writer) error) (a *state.Archive, err error) {
	f, err := os.CreateTemp(filepath.Dir(path), "."+filepath.Base(path)+"-*")
	if err != nil {
		if at, ok := errors.AsType[*fs.PathError](err); ok { // the temporary file's name means nothing to the caller
			err = at.Err
		}
		return nil, fmt.Errorf("save the snapshot in %s: %w", filepath.Dir(path), err)
	}
	err = durable.ReplaceBy(f, path, func(w io.Writer) error {
		if err := write(w); err != nil {
			return err
		}
		if err := f.Sync(); err != nil {
			return err
		}
		a, err = OpenArchive(f.Name())
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("save the snapshot: %w", err)
	}
	return a, nil
}

// OpenArchive reads and verifies a snapshot archive file.
func OpenArchive(path string) (*state.Archive, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, fmt.Errorf("open the snapshot: %w", err)
	}
	defer f.Close()
	a, err := state.ReadArchive(f)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return a, nil
}
