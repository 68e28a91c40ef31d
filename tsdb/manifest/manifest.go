// Package manifest defines the list of files that a tenant's directory must contain, and compares
// that list with the directory, without opening a TSDB.
//
// A manifest is a JSON file named <tenant>.<incarnation>.json, stored outside the tenant's
// directory. An entry is added after its file is durable, and is removed before its file is
// deleted. After a crash, a manifest may therefore list too few files, but never a file that the
// node itself deleted.
//
// # Gaps for missing files
//
//   - wal/, a segment or the checkpoint: all writes that are not in a block yet
//   - wbl/ or a segment: the writes since out-of-order samples were last compacted
//   - chunks_head/ or a file in it: none, because chunks are rebuilt from the WAL and WBL
//   - a block or a file in it: the block's time range
//   - several blocks: from each block's start until it was written
//
// Losing an idle tenant's logs causes no gap, because they contain no samples. A WAL segment that was created less
// than 15 seconds before the node was killed is not listed yet.
//
// # Fields
//
//   - blocks: each block's id, mint, exclusive maxt, number of chunk_files, and whether it is archived
//   - head.wal, .wbl, .chunks: file numbers from first to before end; first may be -1 during a truncation
//   - head.checkpoint: the number of files in the WAL's checkpoint
//   - head.wal_since, .wbl_since: the time from which writes may exist only in that log
//   - head.checked: a replay of the logs skips no sample. Without this field, the logs are compared with the TSDB
//     when it opens
//   - lost: which of wal, wbl and chunks lack files, until the TSDB is reopened
package manifest

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/oklog/ulid/v2"

	"github.com/muster-metrics/muster/tsdb/blockdir"
)

// Manifest lists the files that hold a tenant's samples.
type Manifest struct {
	Blocks []Block `json:"blocks,omitempty"`
	// Head lists the WAL, WBL and head chunk files. It is nil while all samples are in blocks.
	Head *Head `json:"head,omitempty"`
	// Lost records which of the head's directories are missing files, until the TSDB is reopened. In the
	// meantime, empty placeholder files and log truncation can make the directories look complete.
	Lost Lost `json:"lost,omitzero"`
}

// Block is the manifest entry of a finished block that covers [Mint, Maxt), in Unix milliseconds.
type Block struct {
	ID         ulid.ULID `json:"id"`
	Mint       int64     `json:"mint"`
	Maxt       int64     `json:"maxt"`
	ChunkFiles int32     `json:"chunk_files"`
	// Archived is true if the block was last seen in the archive. A block counts as present in
	// either the archive or the tenant's directory.
	Archived bool `json:"archived,omitempty"`
}

// ReadBlock returns the manifest entry for the block in dir.
func ReadBlock(dir string, id ulid.ULID) (Block, error) {
	meta, err := blockdir.Read(dir, id)
	if err != nil {
		return Block{}, err
	}
	files, err := list(filepath.Join(dir, blockdir.ChunksName), "")
	b := Block{ID: id, Mint: meta.MinTime, Maxt: meta.MaxTime}
	if len(files) > 0 {
		b.ChunkFiles = int32(files[len(files)-1])
	}
	return b, err
}

// MissingFile returns the name of a block file that is missing from dir, or "" if none is missing.
// The tombstones file is optional.
func (b Block) MissingFile(dir string) string {
	names := []string{blockdir.MetaName, blockdir.IndexName}
	for n := range b.ChunkFiles {
		names = append(names, fmt.Sprintf("%s/%06d", blockdir.ChunksName, n+1))
	}
	for _, name := range names {
		if _, err := os.Stat(filepath.Join(dir, name)); errors.Is(err, fs.ErrNotExist) {
			return name
		}
	}
	return ""
}
