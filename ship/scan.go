package ship

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"

	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/blockdir"
)

// Source is one tenant's directory on this node.
type Source struct {
	Tenant      string
	Incarnation uint64
	// Dir has the tenant's blocks; see tsdb.BlocksIn.
	Dir string
	// Labels are the external labels of its blocks in the bucket. They must not be empty.
	Labels labels.Labels
}

// found is what a scan of a source's directories has found.
type found struct {
	// blocks are those that are not safe yet, oldest first.
	blocks []blockdir.Block
	// unread are those whose meta.json cannot be read.
	unread []ulid.ULID
	// present has the ULID of every block; nil: not all could be read.
	present map[ulid.ULID]bool
}

// scan looks for finished blocks. Blocks that cannot be read are in the error, and the
// others are listed all the same.
func scan(src Source, safe func(ulid.ULID) bool) (found, error) {
	f := found{present: map[ulid.ULID]bool{}}
	blocks, err := tsdb.SelectBlocks(src.Dir, func(id ulid.ULID) bool {
		f.present[id] = true
		return !safe(id)
	})
	if err != nil {
		for id := range f.present {
			if !safe(id) && !slices.ContainsFunc(blocks, func(b blockdir.Block) bool { return b.ULID == id }) {
				f.unread = append(f.unread, id)
			}
		}
		f.present = nil
	}
	slices.SortFunc(blocks, func(a, b blockdir.Block) int {
		return cmp.Or(cmp.Compare(a.MinTime, b.MinTime), a.ULID.Compare(b.ULID))
	})
	f.blocks = blocks
	return f, errors.Join(err, removeCopies(src.Dir))
}

// check reads a block, to see that it is whole.
func (s *Shipper) check(ctx context.Context, src Source, id ulid.ULID) error {
	if s.cfg.Check == nil {
		return nil
	}
	return s.cfg.Check(ctx, src, id)
}

// removeCopies removes the copies of blocks that a crash has left.
func removeCopies(dir string) error {
	var errs []error
	for _, pattern := range []string{"*" + copySuffix, tsdb.ArchiveName + "/*" + copySuffix} {
		left, err := fs.Glob(os.DirFS(dir), pattern)
		errs = append(errs, err)
		for _, name := range left {
			errs = append(errs, os.RemoveAll(filepath.Join(dir, name)))
		}
	}
	return errors.Join(errs...)
}

// mtimeMargin is more than the resolution of modification times.
const mtimeMargin = 2 * time.Second

// changes are when an entry was last added to a source's directory and to its archive, or removed,
// in Unix nanoseconds; 0: there is no such directory. Within mtimeMargin of a change another one
// might not show. If the clock was put back, a newer change has an older time.
type changes [2]int64

func lastChanges(src Source) (at changes) {
	for i, dir := range []string{src.Dir, filepath.Join(src.Dir, tsdb.ArchiveName)} {
		if info, err := os.Stat(dir); err == nil {
			at[i] = info.ModTime().UnixNano()
		}
	}
	return at
}

func (c changes) newest() time.Time { return time.Unix(0, max(c[0], c[1])) }
