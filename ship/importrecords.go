package ship

import (
	"context"
	"fmt"
	"maps"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/oklog/ulid/v2"
)

// A recordTag and a number end the store's name in the upload records that state a fact about imported blocks.
// They are pruned and purged like all records, and older releases read them as those of other stores.
type recordTag string

const (
	tagRun  recordTag = "run"  // the import with this number uploaded the blocks
	tagUndo recordTag = "undo" // the import with this number is undone
	tagLost recordTag = "lost" // the deletion with this number may have removed samples of the blocks
)

var taggedStore = regexp.MustCompile(`-(run|undo|lost)-(\d+)(\.\d+)?$`)

// tagOf parses the name of an upload record. The tag is "" if it has none.
func tagOf(name string) (recordTag, uint64) {
	match := taggedStore.FindStringSubmatch(path.Dir(name))
	if match == nil {
		return "", 0
	}
	number, _ := strconv.ParseUint(match[2], 10, 64)
	return recordTag(match[1]), number
}

// tagged returns the writer of this store's records with a tag.
func (u *Uploads) tagged(tag recordTag, number uint64) *Uploads {
	return &Uploads{Bucket: u.Bucket, Cluster: u.Cluster, Store: fmt.Sprintf("%s-%s-%d", u.Store, tag, number)}
}

// importFacts holds the contents of a tenant's tagged records.
type importFacts struct {
	run    map[ulid.ULID]uint64
	undone map[uint64]bool
	lost   map[ulid.ULID][]uint64
}

func newImportFacts() importFacts {
	return importFacts{run: map[ulid.ULID]uint64{}, undone: map[uint64]bool{}, lost: map[ulid.ULID][]uint64{}}
}

// add adds a record. For an undo, its name is enough.
func (f importFacts) add(name string, blocks []ulid.ULID) {
	tag, number := tagOf(name)
	switch tag {
	case tagUndo:
		f.undone[number] = true
	case tagRun:
		for _, id := range blocks {
			f.run[id] = number
		}
	case tagLost:
		for _, id := range blocks {
			f.lost[id] = append(f.lost[id], number)
		}
	}
}

// areUndone reports whether all sources of a block belong to undone imports.
func (f importFacts) areUndone(sources ...ulid.ULID) bool {
	return len(sources) > 0 && !slices.ContainsFunc(sources, func(id ulid.ULID) bool { return !f.undone[f.run[id]] })
}

// Tenants returns the sorted names under which imports are recorded.
func (im *Importer) Tenants(ctx context.Context) ([]string, error) {
	folder := uploadsPrefix + im.uploads.Cluster() + "/"
	found := map[string]bool{}
	err := eachFile(ctx, im.uploads.Bucket, folder, func(name string) {
		tenant, _, _ := strings.Cut(strings.TrimPrefix(name, folder), "/")
		tag, _ := tagOf(name)
		if tag == tagRun {
			found[tenant] = true
		}
	})
	return slices.Sorted(maps.Keys(found)), err
}
