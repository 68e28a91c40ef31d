package layout

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	promtsdb "github.com/prometheus/prometheus/tsdb"

	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/durable"
)

// Meta is a block's meta.json in the bucket: Prometheus' block metadata plus a section for Thanos'
// Store Gateway and Compactor.
type Meta struct {
	promtsdb.BlockMeta
	Thanos Thanos `json:"thanos"`
	// Author is catalogue.Block.Author.
	Author  int64             `json:"muster_instance,omitempty"`
	Content catalogue.Content `json:"muster_content,omitzero"`
}

// Thanos is the `thanos` section of meta.json. As in Thanos Receive, the version is omitted, which
// readers treat as 1.
type Thanos struct {
	// Labels are the external labels. At least one is required, because only they distinguish
	// tenants and clusters in the bucket.
	Labels     map[string]string `json:"labels"`
	Downsample Downsample        `json:"downsample"`
	Source     string            `json:"source"`
	// SegmentFiles lists the files in the chunks directory, for older Thanos versions.
	SegmentFiles []string `json:"segment_files,omitempty"`
	// Files lists the block's files, sorted by path. meta.json is listed without a size.
	Files []File `json:"files,omitempty"`
	// UploadTime is when the upload started, in UTC. Thanos measures its consistency delay from
	// this time.
	UploadTime time.Time `json:"upload_time"`
}

// Downsample holds a block's resolution in milliseconds. It is 0 because muster uploads only raw
// blocks.
type Downsample struct {
	Resolution int64 `json:"resolution"`
}

// File is one object of a block.
type File struct {
	RelPath   string `json:"rel_path"`
	SizeBytes int64  `json:"size_bytes,omitempty"`
}

// The names of a block's files.
const (
	MetaName   = blockdir.MetaName
	IndexName  = blockdir.IndexName
	ChunksName = blockdir.ChunksName
)

var (
	// ErrNoLabels indicates that a block would lack an external label, or its value.
	ErrNoLabels = errors.New("no external labels")
	errDiffers  = errors.New("the bucket returned a different meta.json than was uploaded")
	// ErrIncomplete indicates that the bucket lacks a part of a block.
	ErrIncomplete = errors.New("the block in the bucket is incomplete")
)

// MetaOf builds the meta.json with which a block is uploaded under the given ID.
func MetaOf(b blockdir.Block, id ulid.ULID, external labels.Labels, now time.Time) (Meta, error) {
	if err := blockdir.RequirePlain(b.Dir); err != nil {
		return Meta{}, err
	}
	if external.IsEmpty() {
		return Meta{}, ErrNoLabels // Thanos refuses blocks without external labels
	}
	m := Meta{BlockMeta: b.BlockMeta, Thanos: Thanos{
		Labels:     external.Map(),
		Source:     "receive",
		UploadTime: now.UTC(),
	}}
	// The block is its own only source. Thanos drops a block whose sources another block lists, and a
	// later block of the same window lacks the series that have not changed.
	m.ULID, m.Compaction, m.Stats.NumTombstones = id, promtsdb.BlockMetaCompaction{Level: 1, Sources: []ulid.ULID{id}}, 0
	for name, value := range m.Thanos.Labels {
		if value == "" {
			return Meta{}, fmt.Errorf("%w: %s is empty", ErrNoLabels, name)
		}
	}
	segments, err := os.ReadDir(filepath.Join(b.Dir, ChunksName))
	if err != nil {
		return Meta{}, err
	}
	for _, s := range segments {
		info, err := s.Info()
		if err != nil {
			return Meta{}, err
		}
		m.Thanos.SegmentFiles = append(m.Thanos.SegmentFiles, s.Name())
		m.Thanos.Files = append(m.Thanos.Files, File{path.Join(ChunksName, s.Name()), info.Size()})
	}
	index, err := os.Stat(filepath.Join(b.Dir, IndexName))
	if err != nil {
		return Meta{}, err
	}
	m.Thanos.Files = append(m.Thanos.Files, File{IndexName, index.Size()}, File{RelPath: MetaName})
	slices.SortFunc(m.Thanos.Files, func(a, b File) int { return strings.Compare(a.RelPath, b.RelPath) })
	return m, nil
}

// metaFile is the content of meta.json.
type metaFile struct {
	*Meta
	Checksum string `json:"muster_checksum"`
}

func (m Meta) checksum() string {
	return catalogue.Checksum(m.ULID, m.MinTime, m.MaxTime, m.Thanos.Downsample.Resolution, m.Thanos.Labels)
}

// ReadMetaFile reads the meta.json of a block's directory into m, and verifies its checksum if it has one.
func ReadMetaFile(dir string, m *Meta) error {
	file := metaFile{Meta: m}
	if err := durable.ReadJSON(filepath.Join(dir, MetaName), &file); err != nil {
		return err
	}
	if file.Checksum != "" && file.Checksum != m.checksum() {
		return fmt.Errorf("%w: its labels or times do not match muster_checksum: restore the file, or remove that field to accept them", catalogue.ErrBadMeta)
	}
	return nil
}

// Encode returns the content of meta.json, with its checksum.
func (m Meta) Encode() ([]byte, error) {
	data, err := json.MarshalIndent(metaFile{&m, m.checksum()}, "", "\t")
	if err != nil {
		return nil, err
	}
	return append(data, '\n'), nil
}

// sameBlock reports whether two block metas are equal except for their upload time, as when the
// request of an earlier attempt arrives late.
func sameBlock(a, b Meta) (bool, error) {
	a.Thanos.UploadTime, b.Thanos.UploadTime = time.Time{}, time.Time{}
	a.Content = b.Content // the attempts may have had different inputs with the same samples
	x, err := a.Encode()
	if err != nil {
		return false, err
	}
	y, err := b.Encode()
	if err != nil {
		return false, err
	}
	return bytes.Equal(x, y), nil
}
