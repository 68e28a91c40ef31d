// Package blockdir lists, writes and verifies the directories of finished TSDB blocks, without
// opening a TSDB.
package blockdir

import (
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/oklog/ulid/v2"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/muster-metrics/muster/tsdb/durable"
)

// A Block is the metadata and directory of a finished block.
type Block struct {
	promtsdb.BlockMeta
	Dir string
}

// Names of the entries in a block's directory.
const (
	MetaName   = "meta.json"
	IndexName  = "index"
	ChunksName = "chunks"
)

// errBlockVersion indicates that a block has a format version that this release does not support.
var errBlockVersion = errors.New("unknown version")

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// List returns the blocks in dir for which the want callback returns true; other blocks are not
// read. The parse callback extracts the ULID from a block's directory name.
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
				continue // the block was deleted or archived concurrently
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

// Read reads and validates the meta.json of the block in dir.
func Read(dir string, id ulid.ULID) (Block, error) {
	b, err := readMeta(dir)
	if err == nil && b.ULID != id {
		return b, fmt.Errorf("%s belongs to block %s", MetaName, b.ULID)
	}
	return b, err
}

func readMeta(dir string) (Block, error) {
	b := Block{Dir: dir}
	raw, err := os.ReadFile(filepath.Join(dir, MetaName))
	if err != nil {
		return b, err
	}
	if err := json.Unmarshal(raw, &b.BlockMeta); err != nil {
		return b, fmt.Errorf("read %s: %w", MetaName, err)
	}
	if b.Version != 1 {
		return b, fmt.Errorf("%s: %w %d", MetaName, errBlockVersion, b.Version)
	}
	return b, nil
}

// Checksum returns the CRC-32C of b.
func Checksum(b []byte) uint32 { return crc32.Checksum(b, castagnoli) }

// Write creates a block directory, calls the given function to fill it, and adds meta.json. If the
// block has no samples, meta.json is not written.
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
	meta.Compaction.SetOutOfOrder() // the block may overlap other blocks
	return meta, durable.WriteJSON(filepath.Join(dir, MetaName), meta)
}

// CountChunk adds a chunk and its samples to a block's statistics.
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

// IDOf parses a block's ULID from its directory name.
func IDOf(dir string) ulid.ULID {
	name, _, _ := strings.Cut(filepath.Base(dir), ".")
	id, _ := ulid.ParseStrict(name)
	return id
}
