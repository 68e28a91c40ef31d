package importer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/oklog/ulid/v2"

	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/layout"
)

// An undo writes its record, and then marks the blocks whose sources all belong to the import. A crash in between
// leaves the import in the state ImportUndoing until the undo is repeated. An upload, compaction or erasure that
// was running can add another such block, which the next listing marks before any catalogue has it.

// ImportState says whether an import can be undone.
type ImportState string

// The states of an import.
const (
	ImportUndoable ImportState = "undoable"
	ImportMerged   ImportState = "merged" // a block has both its samples and others
	ImportUndoing  ImportState = "undoing"
	ImportUndone   ImportState = "undone"
	ImportEmpty    ImportState = "empty" // its blocks have expired, were erased or never arrived
)

// ErrImportUndone indicates that an import was undone while it was running.
var ErrImportUndone = errors.New("the import has been undone")

// Import describes one run of an import. Times are Unix milliseconds.
type Import struct {
	Tenant    string      `json:"tenant"`
	Number    uint64      `json:"number"`
	State     ImportState `json:"state"`
	StartedMs int64       `json:"started_ms"`
	// Blocks, MinTime and MaxTime describe the unmarked blocks that have its samples now.
	Blocks  int   `json:"blocks"`
	MinTime int64 `json:"min_time_ms"`
	MaxTime int64 `json:"max_time_ms"`
	// MergedInto is a block that also has other samples, or "".
	MergedInto string `json:"merged_into,omitempty"`

	undone  bool
	sources []ulid.ULID
	own     []catalogue.Block // the unmarked blocks without other samples
}

// HasUndo reports whether an undo of the import has begun.
func (i *Import) HasUndo() bool { return i.undone }

// Removable returns the number of blocks that Undo would mark.
func (i *Import) Removable() int { return len(i.own) }

// add adds a block with samples of the import.
func (i *Import) add(m catalogue.Meta, known layout.ImportFacts) {
	if i.Blocks == 0 {
		i.MinTime, i.MaxTime = m.MinTime, m.MaxTime
	}
	i.Blocks++
	i.MinTime = min(i.MinTime, m.MinTime)
	i.MaxTime = max(i.MaxTime, m.MaxTime)
	isOther := func(id ulid.ULID) bool { return known.Run[id] != i.Number && !known.AreUndone(id) }
	if slices.ContainsFunc(m.SourceIDs, isOther) {
		i.MergedInto = max(i.MergedInto, m.ID.String())
	} else {
		i.own = append(i.own, m.Block)
	}
}

func (i *Import) state() ImportState {
	switch {
	case i.undone && len(i.own) > 0:
		return ImportUndoing
	case i.MergedInto != "":
		return ImportMerged
	case i.undone:
		return ImportUndone
	case i.Blocks == 0:
		return ImportEmpty
	}
	return ImportUndoable
}

// Imports returns a tenant's imports in the order of their numbers. It may return ErrRelist.
func (im *Importer) Imports(ctx context.Context, c *catalogue.Catalogue, of layout.ImportTarget) ([]*Import, error) {
	return im.importsIn(ctx, c.Of(of.Tenant), of)
}

func (im *Importer) importsIn(ctx context.Context, blocks []catalogue.Block, of layout.ImportTarget) ([]*Import, error) {
	known, err := im.uploads.ReadRecords(ctx, of.Tenant, 0, func(name string) bool {
		tag, _ := layout.TagOf(name)
		return tag == layout.TagRun
	})
	if err != nil || len(known.Run) == 0 {
		return nil, err
	}
	byNumber := map[uint64]*Import{}
	for _, id := range slices.SortedFunc(maps.Keys(known.Run), ulid.ULID.Compare) {
		if known.Owner[id] != of.Incarnation {
			continue
		}
		number := known.Run[id]
		if byNumber[number] == nil {
			byNumber[number] = &Import{Tenant: of.Tenant, Number: number, StartedMs: id.Timestamp().UnixMilli(), undone: known.Undone[number]}
		}
		byNumber[number].sources = append(byNumber[number].sources, id)
	}
	err = im.eachImported(ctx, blocks, of.Labels, func(m catalogue.Meta) {
		seen := map[*Import]bool{}
		for _, id := range m.SourceIDs {
			one := byNumber[known.Run[id]]
			if one != nil && !seen[one] {
				seen[one] = true
				one.add(m, known.ImportFacts)
			}
		}
	})
	for _, one := range byNumber {
		one.State = one.state()
	}
	return slices.SortedFunc(maps.Values(byNumber), func(a, b *Import) int { return cmp.Compare(a.Number, b.Number) }), err
}

// Undoable maps the keys of a tenant's imported blocks to the number of their import, if that can still be undone. It
// may return ErrRelist.
func (im *Importer) Undoable(ctx context.Context, c *catalogue.Catalogue, of layout.ImportTarget) (map[string]uint64, error) {
	all, err := im.importsIn(ctx, undamaged(c, of.Tenant), of)
	numbers := map[string]uint64{}
	for _, one := range all {
		if one.State != ImportUndoable {
			continue
		}
		for _, id := range one.sources {
			numbers[layout.ImportKeyOf(id)] = one.Number
		}
	}
	return numbers, err
}

// eachImported calls visit, one call at a time, for the unmarked blocks that may have an imported source.
func (im *Importer) eachImported(ctx context.Context, blocks []catalogue.Block, names catalogue.Labels, visit func(catalogue.Meta)) error {
	var mu sync.Mutex
	return layout.Each(ctx, blocks, func(ctx context.Context, b catalogue.Block) (err error) {
		if b.Marked || b.Owner != 0 && !b.Imported {
			return nil
		}
		m := catalogue.Meta{Block: b, SourceIDs: []ulid.ULID{b.ID}}
		if b.Compacted {
			m, err = catalogue.ReadMeta(ctx, im.uploads.Bucket, b.ID, names)
		}
		if errors.Is(err, catalogue.ErrNoMeta) {
			return fmt.Errorf("%w: %w", layout.ErrRelist, err)
		}
		if err != nil {
			return err
		}
		mu.Lock()
		defer mu.Unlock()
		visit(m)
		return nil
	})
}

// Undo records the undo of a result of Imports, and marks its blocks that have no other samples. The caller
// repeats it with new listings until no such block is left.
func (im *Importer) Undo(ctx context.Context, of layout.ImportTarget, one *Import) error {
	if err := im.uploads.Tagged(layout.TagUndo, one.Number).Note(ctx, of.Source(), one.sources, nil); err != nil {
		return err
	}
	marker := layout.NewMarker(im.uploads.Bucket, &im.uploads, im.now)
	return layout.Each(ctx, one.own, func(ctx context.Context, b catalogue.Block) error { return marker.MarkUndone(ctx, &b) })
}

// checkNotUndone stops a running import after its undo.
func (im *Importer) checkNotUndone(ctx context.Context, tenant string) error {
	if im.number == 0 {
		return nil
	}
	known, err := im.uploads.ReadRecords(ctx, tenant, 0, func(string) bool { return false })
	if known.Undone[im.number] {
		return ErrImportUndone
	}
	return err
}
