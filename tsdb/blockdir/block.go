// Package blockdir knows the directory of a finished block: it lists and writes its files, and
// finds out whether they are damaged. It opens no TSDB.
package blockdir

import (
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/oklog/ulid/v2"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/muster-metrics/muster/tsdb/durable"
)

// A Block is a finished block's directory.
type Block struct {
	promtsdb.BlockMeta
	Dir string
}

// A File of a block. Path is relative to the block's directory, with slashes.
type File struct {
	Path string
	Size int64
	// Checksum is the CRC-32C of the whole file.
	Checksum uint32
}

// The names in a block's directory.
const (
	MetaName   = "meta.json"
	IndexName  = "index"
	ChunksName = "chunks"
)

// errBlockVersion says that another release made the block.
var errBlockVersion = errors.New("unknown version")

// blockFile matches the names of a block's files.
var blockFile = regexp.MustCompile(`^(meta\.json|index|tombstones|chunks/[0-9]{6})$`)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// List lists the blocks of one directory. parse reads their names, and only those are read for
// which want returns true.
func List(dir string, parse func(name string) (ulid.ULID, error), want func(ulid.ULID) bool) ([]Block, error) {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("list blocks: %w", err)
	}
	var out []Block
	var errs []error
	for _, entry := range entries {
		id, err := parse(entry.Name())
		if err != nil || !entry.IsDir() || !want(id) {
			continue
		}
		path := filepath.Join(dir, entry.Name())
		b, err := Read(path, id)
		if errors.Is(err, fs.ErrNotExist) {
			if _, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) {
				continue // it was deleted or archived meanwhile
			}
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("block %s: %w", id, err))
			continue
		}
		out = append(out, b)
	}
	return out, errors.Join(errs...)
}

// Read describes the block in dir by its meta.json.
func Read(dir string, id ulid.ULID) (Block, error) {
	b := Block{Dir: dir}
	raw, err := os.ReadFile(filepath.Join(dir, MetaName))
	if err != nil {
		return b, err
	}
	if err := json.Unmarshal(raw, &b.BlockMeta); err != nil {
		return b, fmt.Errorf("read %s: %w", MetaName, err)
	}
	if b.ULID != id {
		return b, fmt.Errorf("%s is of block %s", MetaName, b.ULID)
	}
	if b.Version != 1 {
		return b, fmt.Errorf("%s: %w %d", MetaName, errBlockVersion, b.Version)
	}
	return b, nil
}

// Files lists the block's files without checksums: chunks first, meta.json last.
func (b Block) Files() ([]File, error) {
	names := []string{IndexName, "tombstones", MetaName}
	chunks, err := os.ReadDir(filepath.Join(b.Dir, ChunksName))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("list chunks: %w", err)
	}
	for i, c := range chunks {
		names = slices.Insert(names, i, path.Join(ChunksName, c.Name()))
	}
	var out []File
	for _, name := range names {
		info, err := os.Stat(filepath.Join(b.Dir, filepath.FromSlash(name)))
		if errors.Is(err, fs.ErrNotExist) && name == "tombstones" {
			continue
		}
		if err != nil {
			return nil, fmt.Errorf("look at %s: %w", name, err)
		}
		if !blockFile.MatchString(name) {
			return nil, fmt.Errorf("%s is no file of a block", name)
		}
		out = append(out, File{Path: name, Size: info.Size()})
	}
	return out, nil
}

const (
	// maxBlockFiles is how many files a block may have: its chunk files have 64 MiB here.
	maxBlockFiles = 1 << 16
	// maxBlockFile is how many bytes one of them may have: the sum fits into an int64.
	maxBlockFile = 1 << 46
)

// CheckFiles says why these cannot be the files of a block. Another node names them, and
// their names become paths on this disk.
func CheckFiles(files []File) error {
	if len(files) > maxBlockFiles {
		return fmt.Errorf("%d files", len(files))
	}
	seen := map[string]bool{}
	for _, f := range files {
		if !blockFile.MatchString(f.Path) || seen[f.Path] || f.Size < 0 || f.Size > maxBlockFile {
			return fmt.Errorf("file %q of %d bytes", f.Path, f.Size)
		}
		seen[f.Path] = true
	}
	if !seen[MetaName] || !seen[IndexName] {
		return fmt.Errorf("no index or no %s", MetaName)
	}
	return nil
}

// Checksum reads a file of the block and gives its CRC-32C.
func (b Block) Checksum(f File) (uint32, error) {
	file, err := os.Open(filepath.Join(b.Dir, filepath.FromSlash(f.Path)))
	if err != nil {
		return 0, err
	}
	defer file.Close()
	h := crc32.New(castagnoli)
	n, err := io.Copy(h, file)
	if err == nil && n != f.Size {
		err = fmt.Errorf("%s has %d bytes, not %d", f.Path, n, f.Size)
	}
	return h.Sum32(), err
}

// Checksum is the CRC-32C of a piece of a file.
func Checksum(piece []byte) uint32 { return AddChecksum(0, piece) }

// AddChecksum is the CRC-32C of a file whose last piece is this one, from that of all before it.
func AddChecksum(sum uint32, piece []byte) uint32 { return crc32.Update(sum, castagnoli, piece) }

// Write makes a directory with the files that write makes, and with a meta.json. Without
// samples there is none.
func Write(dir string, id ulid.ULID, write func(dir string) (promtsdb.BlockMeta, error)) (promtsdb.BlockMeta, error) {
	if err := durable.MakeDir(dir); err != nil {
		return promtsdb.BlockMeta{}, err
	}
	meta, err := write(dir)
	if err != nil || meta.Stats.NumSamples == 0 {
		return meta, err
	}
	meta.ULID, meta.Version = id, 1
	meta.Compaction.Level, meta.Compaction.Sources = 1, []ulid.ULID{id}
	meta.Compaction.SetOutOfOrder() // other blocks may have samples of the same time
	return meta, durable.WriteJSON(filepath.Join(dir, MetaName), meta)
}

// CountChunk counts a chunk and its samples in the statistics of a block.
func CountChunk(stats *promtsdb.BlockStats, c chunkenc.Chunk) {
	n := uint64(c.NumSamples())
	stats.NumChunks++
	stats.NumSamples += n
	if c.Encoding() == chunkenc.EncXOR {
		stats.NumFloatSamples += n
	} else {
		stats.NumHistogramSamples += n
	}
}

// IDOf reads the ULID of a block from the name of its folder.
func IDOf(dir string) ulid.ULID {
	name, _, _ := strings.Cut(filepath.Base(dir), ".")
	id, _ := ulid.ParseStrict(name)
	return id
}
