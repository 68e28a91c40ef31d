package listing

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/thanos-io/objstore"

	"github.com/muster-metrics/muster/ship/bucket"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/layout"
)

// Purger writes Thanos deletion marks for the blocks of deleted tenants and for expired blocks
// (retention.go), and a Sweeper or the Thanos Compactor deletes the blocks later. A purge can be interrupted and
// restarted on any node, because marked blocks are skipped.
//
// A block is marked if this cluster created all of its source blocks, as recorded by Uploads, so
// blocks compacted from them are marked too. Other blocks with the tenant's label may belong to
// another cluster or to Thanos Receive. They are only counted, unless their replica label is
// the cluster's ID or an operator declares that it belongs to this cluster.
type Purger struct {
	Bucket  objstore.Bucket
	Uploads *layout.Uploads
	// Inventory holds the listing of the bucket's blocks. The listing must have been taken after
	// the tenants were deleted.
	Inventory *Inventory
	// Now returns the current time. Default time.Now.
	Now func() time.Time

	clock bucket.TestObject // see BucketTime

	mu sync.Mutex // guards checked during concurrent marking
	// checked holds the blocks that ApplyRetention has marked (true) or has left alone (false), and imports
	// the blocks that RecordImports has examined. Recheck empties both.
	checked map[ulid.ULID]bool
	imports map[ulid.ULID]bool
}

// Purge selects the blocks of a deleted tenant to mark for deletion.
type Purge struct {
	Tenant string
	// Through is the most recent deleted incarnation of the tenant. Each time a tenant name is
	// created again, it gets a higher incarnation number.
	Through uint64
	// Replicas are the replica label values that an operator has declared to belong to this
	// cluster.
	Replicas []string
	// Since is when the tenant was deleted, or zero if unknown. Newer blocks belong to a later
	// tenant of the same name.
	Since time.Time
	// Again is true if an earlier purge already marked all of the tenant's blocks for deletion,
	// including blocks whose upload was still running.
	Again bool
}

// Purged is the result of marking a deleted tenant's blocks for deletion.
type Purged struct {
	// Marked is the number of blocks that have a deletion mark, and New is how many this purge
	// marked.
	Marked, New int
	// Others counts, by replica label, the blocks that have the tenant's label but were not marked
	// for deletion, because they may belong to another cluster.
	Others map[string]int
}

// Mark writes deletion marks for the blocks of one deleted tenant. The progress callback, if not
// nil, is called after each marked block.
func (p *Purger) Mark(ctx context.Context, of Purge, progress func(Purged)) (Purged, error) {
	out := Purged{Others: map[string]int{}}
	known, err := p.Uploads.Of(ctx, of.Tenant, of.Through)
	if err != nil {
		return out, fmt.Errorf("purge tenant %s: %w", of.Tenant, err)
	}
	blocks := p.candidates(of, known)
	// An upload that started before the tenant's deletion may finish after the bucket was listed.
	// Mark its block for deletion too, even if the upload is still running. Older releases did not
	// record the end of an upload.
	arriving := map[ulid.ULID]bool{}
	for id := range known.Ended {
		if _, listed := p.Inventory.listed[id]; !listed && !of.Again && p.Marker().Now().Sub(id.Timestamp()) < layout.MaxUploadAge {
			arriving[id] = slices.Contains(known.Uploading, id)
			blocks = append(blocks, id)
		}
	}
	details := fmt.Sprintf("tenant %s was deleted, incarnation %d", of.Tenant, of.Through)
	counting := layout.NewSemaphore() // progress may wait for Raft, and a mutex would then stop a simulation's clock
	err = layout.EachDespiteErrors(ctx, blocks, func(ctx context.Context, id ulid.ULID) error {
		verdict, replica, err := p.classify(ctx, id, of, known)
		if err != nil {
			return fmt.Errorf("block %s: %w", id, err)
		}
		fresh := false
		if verdict == ours {
			var marked bool
			if marked, fresh, err = p.Marker().Mark(ctx, id, catalogue.Purged, details, arriving[id]); err != nil {
				return fmt.Errorf("mark block %s: %w", id, err)
			}
			if !marked {
				return nil
			}
		}
		counting <- struct{}{}
		defer counting.Release()
		switch verdict {
		case ours:
			out.Marked++
			if fresh {
				out.New++
			}
			if progress != nil {
				progress(out)
			}
		case others:
			out.Others[replica]++
		case foreign:
		}
		return nil
	})
	if err != nil {
		return out, fmt.Errorf("purge tenant %s: %w", of.Tenant, err)
	}
	return out, nil
}

// candidates returns the listed blocks that may belong to the tenant.
func (p *Purger) candidates(of Purge, known layout.RecordedBlocks) []ulid.ULID {
	var out []ulid.ULID
	for id, l := range p.Inventory.listed {
		if b, seen := p.Inventory.blocks[id]; !seen || !l.read || b.Tenant == of.Tenant || known.Ended[id] {
			out = append(out, id)
		}
	}
	slices.SortFunc(out, ulid.ULID.Compare)
	return out
}

// classify classifies a block by its owner, and also returns its replica label.
func (p *Purger) classify(ctx context.Context, id ulid.ULID, of Purge, known layout.RecordedBlocks) (verdict, string, error) {
	m, err := p.Inventory.read(ctx, id)
	listed := p.Inventory.blocks[id]
	switch {
	case err != nil, known.Live[id]:
		return foreign, "", err
	case m.Sources == 0 && listed.Tenant == of.Tenant && listed.Owner != 0 && listed.Owner <= of.Through:
		return ours, "", nil // meta.json was readable at an earlier listing
	case m.Sources == 0 && known.Ended[id] && (!known.Imported[id] || slices.Contains(known.Uploading, id)):
		return ours, "", nil // an unfinished upload
	case m.Tenant != of.Tenant: // an operator can upload a recorded block again for another tenant
		return foreign, "", nil
	case known.Ended[id]:
		return ours, "", nil
	}
	return of.verdictOn(m, p.Uploads.Cluster(), known), m.Replica, nil
}

// Marker returns the writer of this cluster's marks.
func (p *Purger) Marker() layout.Marker { return layout.NewMarker(p.Bucket, p.Uploads, p.Now) }
