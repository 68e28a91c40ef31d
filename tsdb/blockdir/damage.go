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
	"github.com/prometheus/prometheus/storage"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/index"

	"github.com/muster-metrics/muster/tsdb/durable"
	"github.com/muster-metrics/muster/tsdb/pace"
)

// ErrDamaged says that a block's own files prove that it cannot be read: one is missing, cut
// off or has a wrong checksum. What the system refuses (a failing disk, too many open files,
// too little memory, missing permissions) proves nothing about the block.
var ErrDamaged = errors.New("damaged")

// Probe opens a finished block and closes it. That reads meta.json and the frame of the
// index, and finds missing and empty files.
func Probe(dir string, id ulid.ULID) (Block, error) {
	b, err := Read(dir, id)
	if err == nil {
		_, err = b.probeFiles()
	}
	if err == nil {
		var open *promtsdb.Block
		if open, err = promtsdb.OpenBlock(nil, dir, nil, nil); err == nil {
			err = open.Close()
		}
	}
	return b, judge(dir, err)
}

// Check reads a finished block completely, and compares all checksums.
func Check(ctx context.Context, dir string, id ulid.ULID) (Block, error) {
	b, err := Probe(dir, id)
	if err != nil {
		return b, err
	}
	err = b.readAll(ctx)
	if ctx.Err() != nil {
		return b, ctx.Err()
	}
	return b, judge(dir, err)
}

// judge makes ErrDamaged of an error that only the files of the block in dir can have caused.
func judge(dir string, err error) error {
	var refused syscall.Errno
	var missing *fs.PathError
	switch {
	case err == nil || errors.Is(err, errBlockVersion):
		return err
	case errors.Is(err, fs.ErrNotExist):
		if _, gone := os.Stat(dir); gone != nil {
			return err // the whole block was removed or moved, or the disk does not answer
		}
		if errors.As(err, &missing) {
			return fmt.Errorf("%w: %s is missing", ErrDamaged, filepath.Base(missing.Path))
		}
	case errors.As(err, &refused):
		return err
	}
	return fmt.Errorf("%w: %w", ErrDamaged, err)
}

// probeFiles lists index and chunk files. It finds those that are empty, which cannot be
// mapped, and a chunk file that is missing among others: the TSDB would take the next one for
// it.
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

// readFile reads a file to its end.
func readFile(name string) error {
	f, err := os.Open(name)
	if err != nil {
		return err
	}
	defer f.Close()
	_, err = io.Copy(io.Discard, f)
	return err
}

// readAll reads every series and every chunk. Before that it reads the files as a whole,
// because the TSDB maps them into memory, where an error of the disk ends the process.
func (b Block) readAll(ctx context.Context) error {
	var throttle pace.Throttle
	files, err := b.probeFiles()
	if err != nil {
		return err
	}
	for _, f := range files {
		throttle.Wait()
		if err := readFile(filepath.Join(b.Dir, f)); err != nil {
			return err
		}
	}
	open, err := promtsdb.OpenBlock(nil, b.Dir, nil, nil)
	if err != nil {
		return err
	}
	defer open.Close()
	ix, err := open.Index()
	if err != nil {
		return err
	}
	defer ix.Close()
	samples, err := open.Chunks()
	if err != nil {
		return err
	}
	defer samples.Close()
	if err := readPostings(ctx, ix); err != nil {
		return err
	}
	return eachSeries(ctx, ix, func(metas []chunks.Meta) error {
		throttle.Wait()
		for _, m := range metas {
			if _, _, err := samples.ChunkOrIterable(m); err != nil {
				return err
			}
		}
		return nil
	})
}

// postingsBatch is how many values of a label are looked up at a time.
const postingsBatch = 1000

// readPostings reads the list of series of each label value.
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
			if _, err := ix.Postings(ctx, name, some...); err != nil {
				return err
			}
		}
	}
	return nil
}

// seriesIndex is an index of a block.
type seriesIndex interface {
	Postings(ctx context.Context, name string, values ...string) (index.Postings, error)
	Series(ref storage.SeriesRef, builder *labels.ScratchBuilder, metas *[]chunks.Meta) error
}

// eachSeries calls f with the chunks of each series.
func eachSeries(ctx context.Context, ix seriesIndex, f func([]chunks.Meta) error) error {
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
		if err := f(metas); err != nil {
			return err
		}
	}
	return all.Err()
}

// DamagedTimes gives the time of a damaged block's samples: that in meta.json, else that of
// the chunks in the index. If neither can be read, it is all the time until the block was
// made. Both ends are included.
func DamagedTimes(dir string, id ulid.ULID) (mint, maxt int64) {
	if b, err := Read(dir, id); err == nil {
		return b.MinTime, b.MaxTime - 1
	}
	made := int64(id.Time())
	path := filepath.Join(dir, IndexName)
	if info, err := os.Stat(path); err != nil || info.Size() == 0 {
		return 0, made
	}
	ix, err := index.NewFileReader(path, index.DecodePostingsRaw)
	if err != nil {
		return 0, made
	}
	defer ix.Close()
	mint, maxt = math.MaxInt64, math.MinInt64
	err = eachSeries(context.Background(), ix, func(metas []chunks.Meta) error {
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

// DamagedSuffix ends the name of a damaged block's folder. Nobody reads, uploads or deletes
// it, except together with its tenant.
const DamagedSuffix = ".damaged"

// CauseOf says what is wrong with a block, without the word damaged.
func CauseOf(damage error) string { return strings.TrimPrefix(damage.Error(), ErrDamaged.Error()+": ") }

// Quarantine renames the folder of a damaged block, and returns its new path.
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

// DamagedFolder is a free name for the folder of a damaged block. The operator may have put
// back a block that is damaged, too.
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
