package reader

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/index"

	"github.com/muster-metrics/muster/ship/bucket"
	"github.com/muster-metrics/muster/tsdb/blockdir"
)

const (
	// tocBytes is the size of the table of contents at the end of an index.
	tocBytes = 6*8 + 4
	// sectionEntries is the greatest number of entries in a section.
	sectionEntries = 256
)

// blockIndex is an index whose symbols and postings offset table have been fetched. It is immutable.
type blockIndex struct {
	*index.Reader
	file     *file
	external labels.Labels
	sizes    map[string]int64     // by object name; older blocks do not list their objects
	sections map[string][]section // by label name
}

// A section is a run of one label's entries in the postings offset table. Prometheus' reader does not reveal
// the offsets, which are needed to fetch the postings. Format 1 does not sort the entries.
type section struct {
	offset, entries int
	least, greatest []byte // label values
}

// openIndex returns the index in an acquired file, and opens it on first use.
func (r *read) openIndex(ctx context.Context, f *file) (*blockIndex, error) {
	if err := f.opening.Acquire(ctx, 1); err != nil {
		return nil, externalError{err}
	}
	defer f.opening.Release(1)
	if f.index != nil {
		return f.index, nil
	}
	ix := &blockIndex{file: f, sizes: map[string]int64{}, sections: map[string][]section{}}
	if err := r.readMeta(ctx, ix); err != nil {
		return nil, err
	}
	if err := r.open(ctx, f, ix.sizes[f.name]); err != nil {
		return nil, err
	}
	toc, err := r.fetchTables(ctx, f)
	if err != nil {
		return nil, err
	}
	heap, err := estimateHeap(f, toc)
	if err != nil {
		return nil, fmt.Errorf("index: read postings table: %w", err)
	}
	if err := r.cache.reserve(ctx, f, Usage{Heap: heap}); err != nil {
		return nil, externalError{err}
	}
	if ix.Reader, err = index.NewReader(f, index.DecodePostingsRaw); err != nil {
		return nil, fmt.Errorf("index: %w", err)
	}
	if err := ix.findSections(toc); err != nil {
		return nil, err
	}
	f.index = ix
	return ix, nil
}

func (r *read) readMeta(ctx context.Context, ix *blockIndex) error {
	var text []byte
	err := r.request(ctx, blockdir.MetaName, func() (err error) {
		text, err = bucket.Read(ctx, r.cache.cfg.Bucket, r.Block.ID.String()+"/"+blockdir.MetaName)
		return err
	})
	if err != nil {
		return err
	}
	var m struct {
		Thanos struct {
			Labels map[string]string
			Files  []struct {
				Name string `json:"rel_path"`
				Size int64  `json:"size_bytes"`
			}
		}
	}
	if err := json.Unmarshal(text, &m); err != nil {
		return fmt.Errorf("%s: %w", blockdir.MetaName, err)
	}
	if model.LabelsToSignature(m.Thanos.Labels) != r.Block.Stream { // the file has no checksum
		return fmt.Errorf("%s has other external labels than at the last listing", blockdir.MetaName)
	}
	ix.external = labels.FromMap(m.Thanos.Labels)
	for _, f := range m.Thanos.Files {
		ix.sizes[f.Name] = f.Size
	}
	return nil
}

// fetchTables fetches the header, the symbols, the postings offset table and the table of contents.
func (r *read) fetchTables(ctx context.Context, f *file) (*index.TOC, error) {
	if err := r.fetch(ctx, f, span{max(f.Len()-tocBytes, 0), f.Len()}); err != nil {
		return nil, err
	}
	toc, err := index.NewTOCFromByteSlice(f)
	if err != nil {
		return nil, fmt.Errorf("index: %w", err)
	}
	if err := r.fetch(ctx, f, span{0, int(toc.Series)}, span{int(toc.PostingsTable), f.Len()}); err != nil {
		return nil, err
	}
	if format := formatOf(f); format != index.FormatV1 && format != index.FormatV2 { // no checksum covers this byte
		return nil, fmt.Errorf("index has the unknown format %d", format)
	}
	return toc, r.fetchRecords(ctx, f, tableFraming, []int{int(toc.Symbols), int(toc.PostingsTable)})
}

func formatOf(f *file) byte { return f.data[index.HeaderLen-1] }

// estimateHeap returns the memory in bytes that an index needs while it is open.
func estimateHeap(f *file, toc *index.TOC) (int64, error) {
	const indexCost, nameCost, valueCost = 4096, 384, 80
	sampling := 32 // Prometheus keeps every 32nd value
	if formatOf(f) == index.FormatV1 {
		sampling = 1
	}
	var names, values int
	var last []byte
	err := index.ReadPostingsOffsetTable(f, toc.PostingsTable, func(name, value []byte, _ uint64, _ int) error {
		if !bytes.Equal(name, last) {
			names += nameCost + len(name) + len(value)
		}
		last = name
		values += valueCost + len(value)
		return nil
	})
	return int64(indexCost + 8*len(f.pages) + names + values/sampling), err
}

func (ix *blockIndex) findSections(toc *index.TOC) error {
	const lengthBytes = 4
	var current *section
	var last []byte
	return index.ReadPostingsOffsetTable(ix.file, toc.PostingsTable, func(name, value []byte, _ uint64, at int) error {
		if current == nil || current.entries == sectionEntries || !bytes.Equal(name, last) {
			key := string(name)
			ix.sections[key] = append(ix.sections[key], section{offset: int(toc.PostingsTable) + lengthBytes + at, least: value})
			current = &ix.sections[key][len(ix.sections[key])-1]
		}
		last = name
		current.entries++
		if bytes.Compare(value, current.least) < 0 {
			current.least = value
		}
		if bytes.Compare(value, current.greatest) > 0 {
			current.greatest = value
		}
		return nil
	})
}
