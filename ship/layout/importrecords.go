package layout

import (
	"context"
	"encoding/hex"
	"fmt"
	"maps"
	"path"
	"regexp"
	"slices"
	"strconv"

	"github.com/oklog/ulid/v2"

	"github.com/muster-metrics/muster/ship/catalogue"
)

// A recordTag and a number end the store's name in the upload records that state a fact about imported blocks.
// They are pruned and purged like all records.
type recordTag string

// The facts that a tagged record can state.
const (
	TagRun  recordTag = "run"  // the import with this number uploaded the blocks
	TagUndo recordTag = "undo" // the import with this number is undone
	tagLost recordTag = "lost" // the deletion with this number may have removed samples of the blocks
)

var taggedStore = regexp.MustCompile(`-(run|undo|lost)-(\d+)(\.\d+)?$`)

// TagOf parses the name of an upload record. The tag is "" if it has none.
func TagOf(name string) (recordTag, uint64) {
	match := taggedStore.FindStringSubmatch(path.Dir(name))
	if match == nil {
		return "", 0
	}
	number, _ := strconv.ParseUint(match[2], 10, 64)
	return recordTag(match[1]), number
}

// Tagged returns the writer of this store's records with a tag.
func (u *Uploads) Tagged(tag recordTag, number uint64) *Uploads {
	return &Uploads{Bucket: u.Bucket, Cluster: u.Cluster, Store: fmt.Sprintf("%s-%s-%d", u.Store, tag, number)}
}

// ImportFacts holds the contents of a tenant's tagged records.
type ImportFacts struct {
	Run    map[ulid.ULID]uint64
	Undone map[uint64]bool
	Lost   map[ulid.ULID][]uint64
}

func newImportFacts() ImportFacts {
	return ImportFacts{Run: map[ulid.ULID]uint64{}, Undone: map[uint64]bool{}, Lost: map[ulid.ULID][]uint64{}}
}

// add adds a record. For an undo, its name is enough.
func (f ImportFacts) add(name string, blocks []ulid.ULID) {
	tag, number := TagOf(name)
	switch tag {
	case TagUndo:
		f.Undone[number] = true
	case TagRun:
		for _, id := range blocks {
			f.Run[id] = number
		}
	case tagLost:
		for _, id := range blocks {
			f.Lost[id] = append(f.Lost[id], number)
		}
	}
}

// AreUndone reports whether all sources of a block belong to undone imports.
func (f ImportFacts) AreUndone(sources ...ulid.ULID) bool {
	return len(sources) > 0 && !slices.ContainsFunc(sources, func(id ulid.ULID) bool { return !f.Undone[f.Run[id]] })
}

// An import key follows the time in a ULID, and leaves room for catalogue.WithForm.
const (
	ImportKeyOffset = 6
	ImportKeyBytes  = 6
)

// ImportKeyOf returns the key in the ID of an imported block, in hex digits.
func ImportKeyOf(id ulid.ULID) string {
	return hex.EncodeToString(id[ImportKeyOffset:][:ImportKeyBytes])
}

// An imported block loses samples to a final deletion during the import, or in a later rewrite. The loss is recorded
// first, so a crash causes at most one unnecessary copy. The block counts as imported until the deletion is
// forgotten, because another copy would lack the same samples.

// NoteLosses records that deletions remove samples of imported blocks.
func (u *Uploads) NoteLosses(ctx context.Context, src Source, deletions []uint64, blocks []ulid.ULID) error {
	for _, id := range deletions {
		if err := u.Tagged(tagLost, id).Note(ctx, src, blocks, nil); err != nil {
			return err
		}
	}
	return nil
}

// IsRestorable reports whether a block has lost samples to a deletion that no longer exists.
func (f ImportFacts) IsRestorable(block ulid.ULID, current Deletions) bool {
	return slices.ContainsFunc(f.Lost[block], func(id uint64) bool {
		return !slices.ContainsFunc(current, func(d Deletion) bool { return d.LossID() == id })
	})
}

// SourcesOfLost returns the sources of an imported block without meta.json if they all match keep, and otherwise nil.
// The catalogue has only the digest of a compacted block's sources, and the range of their creation times.
func (r RecordedBlocks) SourcesOfLost(b *catalogue.Block, keep func(ulid.ULID) bool) []ulid.ULID {
	if !b.Compacted {
		return slices.DeleteFunc([]ulid.ULID{b.ID}, func(id ulid.ULID) bool { return !keep(id) })
	}
	var all []ulid.ULID
	newest := map[string]ulid.ULID{} // the records also list the attempts that failed
	for _, id := range SortedIDs(slices.Collect(maps.Keys(r.Imported))) {
		if ms := int64(id.Time()); b.FirstMs <= ms && ms <= b.LastMs && keep(id) {
			all = append(all, id)
			newest[ImportKeyOf(id)] = id
		}
	}
	for _, sources := range [][]ulid.ULID{all, slices.Collect(maps.Values(newest))} {
		if catalogue.DigestOf(sources) == b.Digest {
			return sources
		}
	}
	return nil
}
