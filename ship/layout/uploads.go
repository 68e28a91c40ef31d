package layout

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/thanos-io/objstore"

	"github.com/muster-metrics/muster/ship/bucket"
	"github.com/muster-metrics/muster/ship/catalogue"
)

// Uploads records in the bucket which blocks this cluster has created. Labels are not enough,
// because other clusters may have tenants and nodes with the same names, and the ledger can be lost
// with its disk. The objects are named
//
//	muster/uploads/<cluster>/<tenant>/<incarnation>/<store>[.<part>]/<year-month>.json
//
// Each store (a node's data directory) writes only its own objects. A block is recorded before its
// upload starts and before the last check that its tenant exists. The records read after a tenant's
// deletion therefore list every block that may still arrive.
type Uploads struct {
	Bucket objstore.Bucket
	// Cluster returns the cluster ID, or "" while it is unknown.
	Cluster func() string
	// Store is the ID of this node's store.
	Store string
	// Instance returns the author of marks and rewrites; see package claim. It may be nil.
	Instance func() int64
}

// InstanceID returns the result of Instance, or 0 if that is nil.
func (u *Uploads) InstanceID() int64 {
	if u.Instance == nil {
		return 0
	}
	return u.Instance()
}

const (
	// UploadsPrefix is the bucket prefix of the upload records.
	UploadsPrefix = "muster/uploads/"
	// MonthLayout is the time format of the month in a record's name.
	MonthLayout = "2006-01"
	// ImportInfix is part of the store's name in the records of imported blocks.
	ImportInfix = "-import"
)

// ErrBadRecord indicates that an upload record cannot be parsed.
var ErrBadRecord = errors.New("corrupt upload record")

// uploadRecord is the object that lists one store's blocks for one tenant and month.
type uploadRecord struct {
	Version int         `json:"version"`
	Blocks  []ulid.ULID `json:"blocks"`
	// Uploading lists the blocks whose upload may be in progress.
	Uploading []ulid.ULID `json:"uploading,omitempty"`
}

func (u *Uploads) folder(tenant string) string {
	return UploadsPrefix + u.Cluster() + "/" + tenant + "/"
}

// Note records in the bucket which blocks this node has created for a tenant. The made argument
// lists existing blocks, and the uploading argument lists the blocks that are about to be uploaded.
func (u *Uploads) Note(ctx context.Context, src Source, made, uploading []ulid.ULID) error {
	if u.Cluster() == "" {
		return fmt.Errorf("record uploads of tenant %s: the cluster's id is not known yet", src.Tenant)
	}
	months := map[string]*uploadRecord{}
	of := func(id ulid.ULID) *uploadRecord {
		month := time.UnixMilli(int64(id.Time())).UTC().Format(MonthLayout)
		if months[month] == nil {
			months[month] = &uploadRecord{}
		}
		return months[month]
	}
	for _, id := range made {
		r := of(id)
		r.Blocks = append(r.Blocks, id)
	}
	for _, id := range uploading {
		r := of(id)
		r.Blocks, r.Uploading = append(r.Blocks, id), append(r.Uploading, id)
	}
	folder := u.folder(src.Tenant) + strconv.FormatUint(src.Incarnation, 10) + "/" + u.Store
	for month, r := range months {
		if err := u.add(ctx, folder, month, r); err != nil {
			return fmt.Errorf("record uploads of tenant %s: %w", src.Tenant, err)
		}
	}
	return nil
}

// maxRecordBlocks is the number of blocks at which a record continues in a new part. Each block adds two versions
// of the object, and a bucket with versioning may limit them. A month of two-hour blocks fits in one part.
const maxRecordBlocks = 400

// partName returns the name of a record's part.
func partName(folder, month string, part int) string {
	if part > 0 {
		folder += "." + strconv.Itoa(part)
	}
	return folder + "/" + month + ".json"
}

// add merges a list of block IDs into the last part of an upload record. After a crash, the next scan
// repeats this before uploading any block. An earlier part may still list an upload as running, which
// causes at most an unnecessary deletion mark.
func (u *Uploads) add(ctx context.Context, folder, month string, r *uploadRecord) error {
	added := uploadRecord{Version: 1, Blocks: SortedIDs(r.Blocks), Uploading: SortedIDs(r.Uploading)}
	var last uploadRecord
	parts := 0
	for ; ; parts++ {
		part, err := u.read(ctx, partName(folder, month, parts))
		if err != nil && u.Bucket.IsObjNotFoundErr(err) {
			break
		} else if err != nil {
			return err
		}
		last = part
		added.Blocks = slices.DeleteFunc(added.Blocks, func(id ulid.ULID) bool { return slices.Contains(part.Blocks, id) })
	}
	if len(added.Blocks) == 0 && slices.Equal(last.Uploading, added.Uploading) {
		return nil
	}
	if parts > 0 && (len(last.Blocks) < maxRecordBlocks || len(added.Blocks) == 0) {
		merged := added
		merged.Blocks = SortedIDs(slices.Concat(last.Blocks, added.Blocks))
		if err := u.write(ctx, partName(folder, month, parts-1), merged); !bucket.IsVersionLimit(err) {
			return err
		}
	}
	return u.write(ctx, partName(folder, month, parts), added)
}

// SortedIDs returns a sorted copy of ids without duplicates.
func SortedIDs(ids []ulid.ULID) []ulid.ULID {
	return slices.Compact(slices.SortedFunc(slices.Values(ids), ulid.ULID.Compare))
}

func (u *Uploads) write(ctx context.Context, name string, r uploadRecord) error {
	data, err := json.Marshal(r)
	if err != nil {
		return err
	}
	return u.Bucket.Upload(ctx, name, bytes.NewReader(data))
}

// DeleteRecord deletes an upload record. A record without room for a delete marker stays, and PruneRecords
// deletes it once its old versions have expired.
func DeleteRecord(ctx context.Context, b objstore.Bucket, name string) error {
	err := DeleteObject(ctx, b, name)
	if bucket.IsVersionLimit(err) {
		return nil
	}
	return err
}

func (u *Uploads) read(ctx context.Context, name string) (r uploadRecord, err error) {
	data, err := bucket.Read(ctx, u.Bucket, name)
	if err != nil {
		return r, err
	}
	if err := json.Unmarshal(data, &r); err != nil {
		return r, fmt.Errorf("%w %s: %w: if the error persists, delete this upload record; `muster tenant delete` then needs --replicas to delete the blocks that it listed", ErrBadRecord, name, err)
	}
	return r, nil
}

// RecordedBlocks holds the blocks that this cluster has created for one tenant name.
type RecordedBlocks struct {
	Ended     map[ulid.ULID]bool   // blocks of deleted tenants with this name
	Uploading []ulid.ULID          // blocks of deleted tenants whose upload may be in progress
	Live      map[ulid.ULID]bool   // blocks of newer tenants with the same name
	Owner     map[ulid.ULID]uint64 // the newest incarnation that has recorded each block
	Imported  map[ulid.ULID]bool
	ImportFacts
}

// OwnerOf returns the incarnation that has recorded all sources, or 0, and whether it imported any.
func (r RecordedBlocks) OwnerOf(sources []ulid.ULID) (owner uint64, imported bool) {
	for _, id := range sources {
		if owner, imported = r.Owner[id], imported || r.Imported[id]; owner != r.Owner[sources[0]] {
			return 0, false
		}
	}
	return owner, imported
}

// Of reads the records of which blocks each store has uploaded for a tenant.
func (u *Uploads) Of(ctx context.Context, tenant string, through uint64) (RecordedBlocks, error) {
	return u.ReadRecords(ctx, tenant, through, func(string) bool { return true })
}

// ReadRecords is like the of method, but reads only the records whose object names match keep.
func (u *Uploads) ReadRecords(ctx context.Context, tenant string, through uint64, keep func(name string) bool) (RecordedBlocks, error) {
	m := RecordedBlocks{Ended: map[ulid.ULID]bool{}, Live: map[ulid.ULID]bool{}, Owner: map[ulid.ULID]uint64{}, Imported: map[ulid.ULID]bool{}}
	m.ImportFacts = newImportFacts()
	var corrupt error // the other records are still read
	err := u.walk(ctx, tenant, func(incarnation uint64, name string) error {
		if !keep(name) {
			m.add(name, nil)
			return nil
		}
		r, err := u.read(ctx, name)
		if bucket.IsUnreadable(err) {
			err = fmt.Errorf("unreadable or %w %s: %w", ErrBadRecord, name, err)
		}
		if errors.Is(err, ErrBadRecord) {
			corrupt, r = err, uploadRecord{}
		} else if err != nil {
			return err
		}
		m.add(name, r.Blocks)
		into, imported := m.Live, strings.Contains(path.Base(path.Dir(name)), ImportInfix)
		if incarnation <= through {
			into = m.Ended
			m.Uploading = append(m.Uploading, r.Uploading...)
		}
		for _, id := range r.Blocks {
			into[id], m.Owner[id] = true, max(m.Owner[id], incarnation)
			if imported {
				m.Imported[id] = true
			}
		}
		return nil
	})
	return m, cmp.Or(err, corrupt)
}

// Filter returns the blocks that this cluster has recorded for any tenant.
func (u *Uploads) Filter(ctx context.Context, blocks []catalogue.Block) (map[ulid.ULID]bool, error) {
	recorded, months := map[ulid.ULID]bool{}, map[string]bool{}
	for _, b := range blocks {
		recorded[b.ID] = false
		months[b.ID.Timestamp().UTC().Format(MonthLayout)+".json"] = true
	}
	var names []string
	err := EachFile(ctx, u.Bucket, UploadsPrefix+u.Cluster()+"/", func(name string) {
		if months[path.Base(name)] {
			names = append(names, name)
		}
	})
	if err != nil {
		return nil, err
	}
	var mu sync.Mutex
	return recorded, Each(ctx, names, func(ctx context.Context, name string) error {
		r, err := u.read(ctx, name)
		if errors.Is(err, ErrBadRecord) || bucket.IsUnreadable(err) {
			return nil
		}
		mu.Lock()
		defer mu.Unlock()
		for _, id := range r.Blocks {
			if _, wanted := recorded[id]; wanted {
				recorded[id] = true
			}
		}
		return err
	})
}

// walk calls f for each object that records a tenant's uploads, with the tenant's incarnation
// number and the object name.
func (u *Uploads) walk(ctx context.Context, tenant string, f func(incarnation uint64, name string) error) error {
	folder := u.folder(tenant)
	return u.Bucket.Iter(ctx, folder, func(name string) error {
		text, _, _ := strings.Cut(strings.TrimPrefix(name, folder), "/")
		incarnation, err := strconv.ParseUint(text, 10, 64)
		if err != nil || path.Ext(name) != ".json" {
			return nil //nolint:nilerr // skip objects that are not upload records
		}
		return f(incarnation, name)
	}, objstore.WithRecursiveIter())
}

// Forget removes from the bucket the upload records of a deleted tenant, up to and including the
// given incarnation of the tenant.
func (u *Uploads) Forget(ctx context.Context, tenant string, through uint64) error {
	var names []string
	err := u.walk(ctx, tenant, func(incarnation uint64, name string) error {
		if incarnation <= through {
			names = append(names, name)
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("forget uploads of tenant %s: %w", tenant, err)
	}
	for _, name := range names {
		if err := DeleteRecord(ctx, u.Bucket, name); err != nil {
			return fmt.Errorf("forget uploads of tenant %s: %w", tenant, err)
		}
	}
	return nil
}

// MaxUploadAge limits how long after a block's creation a purge assumes that its upload may still
// be running. A block that is uploaded later is marked for deletion by the next purge.
const MaxUploadAge = 24 * time.Hour
