package blockdir

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/index"

	"github.com/muster-metrics/muster/tsdb/durable"
	"github.com/muster-metrics/muster/tsdb/pace"
)

// ErrDamaged indicates that a block is corrupt: a file is missing, truncated or has a wrong
// checksum. It is not returned for operating system errors (I/O errors, too many open files, out of
// memory, permission denied), which prove nothing about the block.
var ErrDamaged = errors.New("damaged")

// Probe checks a finished block quickly by opening and closing it. This reads meta.json and the
// index's header tables, and detects missing and empty files.
func Probe(dir string, id ulid.ULID) (Block, error) {
	b, err := Read(dir, id)
	if err == nil {
		_, err = b.probeFiles()
	}
	if err == nil {
		var open Files
		if open, err = OpenFiles(dir, nil); err == nil {
			err = open.Close()
		}
	}
	return b, classifyError(dir, err)
}

// Check reads an entire finished block and verifies all checksums.
func Check(ctx context.Context, dir string, id ulid.ULID) (Block, error) {
	return CheckEach(ctx, dir, id, nil)
}

// CheckEach is like Check, and also passes each series to visit, which may be nil. The series are in
// label order, and their chunks are valid only during the call.
func CheckEach(ctx context.Context, dir string, id ulid.ULID, visit func(labels.Labels, []chunks.Meta)) (Block, error) {
	b, err := Probe(dir, id)
	if err != nil {
		return b, err
	}
	err = b.readAll(ctx, visit)
	if ctx.Err() != nil {
		return b, ctx.Err()
	}
	return b, classifyError(dir, err)
}

// classifyError wraps err in ErrDamaged if only corrupt files of the block in dir can have caused it.
func classifyError(dir string, err error) error {
	var refused syscall.Errno
	switch {
	case err == nil || errors.Is(err, errBlockVersion):
		return err
	case errors.Is(err, fs.ErrNotExist):
		if _, gone := os.Stat(dir); gone != nil {
			return err // the entire block was removed or moved, or the disk has failed
		}
		if missing, ok := errors.AsType[*fs.PathError](err); ok {
			return fmt.Errorf("%w: %s is missing", ErrDamaged, filepath.Base(missing.Path))
		}
	case errors.As(err, &refused):
		return err
	}
	return fmt.Errorf("%w: %w", ErrDamaged, err)
}

// probeFiles returns the names of the block's index and chunk files. It fails for empty files,
// which cannot be m-mapped, and for a hole in the chunk file sequence, where the TSDB would read
// the next file instead.
func (b Block) probeFiles() ([]string, error) {
	names := []string{IndexName}
	entries, err := os.ReadDir(filepath.Join(b.Dir, ChunksName))
	if err != nil {
		return nil, err
	}
	for _, entry := range entries {
		if _, err := strconv.ParseUint(entry.Name(), 10, 64); err == nil {
			names = append(names, filepath.Join(ChunksName, entry.Name()))
		}
	}
	for i, name := range names {
		if want := filepath.Join(ChunksName, fmt.Sprintf("%06d", i)); i > 0 && name != want {
			return nil, fmt.Errorf("%s is missing", want)
		}
		info, err := os.Stat(filepath.Join(b.Dir, name))
		if err != nil {
			return nil, err
		}
		if !info.Mode().IsRegular() || info.Size() == 0 {
			return nil, fmt.Errorf("%s is empty", name)
		}
	}
	if b.Stats.NumChunks > 0 && len(names) == 1 {
		return nil, errors.New("all chunk files are missing")
	}
	return names, nil
}

// readFile reads an entire file and discards its content.
func readFile(ctx context.Context, name string) error {
	const stepBytes = 4 << 20
	f, err := os.Open(name)
	if err != nil {
		return err
	}
	defer f.Close()
	for err == nil && ctx.Err() == nil {
		_, err = io.CopyN(io.Discard, f, stepBytes)
		pace.Progress(ctx)
	}
	if err == nil || errors.Is(err, io.EOF) {
		return ctx.Err()
	}
	return err
}

// readAll reads every series and chunk of the block. It first reads the files with ordinary I/O,
// because the TSDB m-maps them, and a disk error in a mapped file crashes the process.
func (b Block) readAll(ctx context.Context, visit func(labels.Labels, []chunks.Meta)) error {
	var throttle pace.Throttle
	files, err := b.probeFiles()
	if err != nil {
		return err
	}
	for _, f := range files {
		throttle.Wait()
		if err := readFile(ctx, filepath.Join(b.Dir, f)); err != nil {
			return err
		}
	}
	open, err := Open(b.Dir)
	if err != nil {
		return err
	}
	defer open.Close()
	ix, err := open.Index()
	if err != nil {
		return err
	}
	defer ix.Close()
	samples, err := open.chunksToCheck(visit != nil)
	if err != nil {
		return err
	}
	defer samples.Close()
	if err := readPostings(ctx, ix); err != nil {
		return err
	}
	return eachSeries(ctx, ix, func(series *labels.ScratchBuilder, metas []chunks.Meta) error {
		throttle.Step(ctx)
		for i, m := range metas {
			chunk, _, err := samples.ChunkOrIterable(m)
			if err != nil {
				return err
			}
			metas[i].Chunk = chunk
		}
		if visit != nil {
			visit(series.Labels(), metas)
		}
		return nil
	})
}

// postingsBatch is the number of label values whose postings are read in one call.
const postingsBatch = 1000

// readPostings reads the postings list of every label value.
func readPostings(ctx context.Context, ix promtsdb.IndexReader) error {
	names, err := ix.LabelNames(ctx)
	if err != nil {
		return err
	}
	for _, name := range names {
		values, err := ix.SortedLabelValues(ctx, name, nil)
		if err != nil {
			return err
		}
		for some := range slices.Chunk(values, postingsBatch) {
			pace.Progress(ctx)
			if _, err := ix.Postings(ctx, name, some...); err != nil {
				return err
			}
		}
	}
	return nil
}

// eachSeries calls f with the labels and chunks of each series.
func eachSeries(ctx context.Context, ix promtsdb.IndexReader, f func(*labels.ScratchBuilder, []chunks.Meta) error) error {
	name, value := index.AllPostingsKey()
	all, err := ix.Postings(ctx, name, value)
	if err != nil {
		return err
	}
	var metas []chunks.Meta
	builder := labels.NewScratchBuilder(0)
	for all.Next() {
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if err := ix.Series(all.At(), &builder, &metas); err != nil {
			return err
		}
		if err := f(&builder, metas); err != nil {
			return err
		}
	}
	return all.Err()
}

// DamagedTimes returns the inclusive time range of a damaged block's samples, from meta.json or
// else from the chunk metadata in the index. If neither is readable, the range extends from zero to
// the block's creation time.
func DamagedTimes(dir string, id ulid.ULID) (mint, maxt int64) {
	if b, err := Read(dir, id); err == nil {
		return b.MinTime, b.MaxTime - 1
	}
	made := int64(id.Time())
	path := filepath.Join(dir, IndexName)
	if info, err := os.Stat(path); err != nil || info.Size() == 0 {
		return 0, made
	}
	ix, err := OpenIndex(dir)
	if err != nil {
		return 0, made
	}
	defer ix.Close()
	mint, maxt = math.MaxInt64, math.MinInt64
	err = eachSeries(context.Background(), ix, func(_ *labels.ScratchBuilder, metas []chunks.Meta) error {
		for _, m := range metas {
			mint, maxt = min(mint, m.MinTime), max(maxt, m.MaxTime)
		}
		return nil
	})
	if err != nil || mint > maxt {
		return 0, made
	}
	return mint, maxt
}

// DamagedSuffix is appended to the directory name of a quarantined block. Such a block is never
// read or uploaded, and is deleted only together with its tenant.
const DamagedSuffix = ".damaged"

// CauseOf returns the text of a block's error without the ErrDamaged prefix.
func CauseOf(damage error) string { return strings.TrimPrefix(damage.Error(), ErrDamaged.Error()+": ") }

// Quarantine renames the directory of a damaged block and returns the new path.
func Quarantine(dir string) (string, error) {
	folder, err := DamagedFolder(dir)
	if err == nil {
		err = os.Rename(dir, folder)
	}
	if err == nil {
		err = durable.Sync(filepath.Dir(dir))
	}
	return folder, err
}

// DamagedFolder returns an unused quarantine path for a damaged block. The first choice may be
// taken if the operator restored a copy of the block that is also damaged.
func DamagedFolder(dir string) (string, error) {
	folder := dir + DamagedSuffix
	for n := 2; ; n++ {
		if _, err := os.Lstat(folder); errors.Is(err, fs.ErrNotExist) {
			return folder, nil
		} else if err != nil {
			return "", err
		}
		folder = fmt.Sprintf("%s%s%d", dir, DamagedSuffix, n)
	}
}
