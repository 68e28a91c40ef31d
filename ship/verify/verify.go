// Package verify reads every checksum of the blocks in a bucket, and compares the blocks with the bucket's catalogue.
// It needs no cluster, and never writes to the bucket. It downloads one block at a time, and checks it as an import does.
//
// A cluster may change the bucket meanwhile. A faulty block is therefore listed again, in case it is being deleted, and
// an absent block is missing only if the catalogues from before and after the run both expect it.
package verify

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/thanos-io/objstore"

	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/layout"
)

// State is the result for one block.
type State string

// The states. The last four are faults.
const (
	Intact     State = "intact"
	Deleted    State = "deleted"    // the block has a deletion mark, or was deleted during the run
	Uploading  State = "uploading"  // the upload is unfinished
	Damaged    State = "damaged"    // a checksum is wrong, or a file is malformed
	Incomplete State = "incomplete" // a file is missing, or has a wrong size
	Missing    State = "missing"    // only the catalogue has the block
	Unreadable State = "unreadable" // the bucket does not return a file, which may be intact
)

// Result describes one block. Its tenant and times are empty if neither meta.json nor the catalogue has them.
type Result struct {
	ID      ulid.ULID `json:"id"`
	Tenant  string    `json:"tenant"`
	MinTime int64     `json:"min_time"`
	MaxTime int64     `json:"max_time"`
	State   State     `json:"state"`
	Detail  string    `json:"detail"`
}

// Report is the result of a run. Blocks, Bytes and Samples count the intact blocks.
type Report struct {
	Blocks    int      `json:"verified_blocks"`
	Bytes     int64    `json:"verified_bytes"`
	Samples   uint64   `json:"verified_samples"`
	Deleted   int      `json:"deleted_blocks"`
	Uploading int      `json:"uploading_blocks"`
	Faults    []Result `json:"faults"`
	// CatalogueMs is the time of the catalogue's listing. It is 0 without a valid catalogue, and missing blocks are
	// then not detected.
	CatalogueMs int64 `json:"catalogue_ms"`
	// OtherTenants lists the tenants whose blocks were not selected.
	OtherTenants []string `json:"-"`
}

// Config holds the inputs of Run.
type Config struct {
	// Bucket must limit the duration of its requests.
	Bucket objstore.Bucket
	// Dir is a directory with room for the largest block.
	Dir string
	// Tenant selects the blocks of one tenant, and the blocks whose tenant is unknown. "" selects all.
	Tenant string
	// Labels applies if the bucket has no catalogue.
	Labels catalogue.Labels
	// Progress, if not nil, is called after each selected block with its position among all listed blocks.
	Progress func(position, total int, r Result)
}

type run struct {
	Config
	report Report
	// expected holds the catalogue's wanted blocks, until they or their replacements are found.
	expected map[ulid.ULID]expectation
	// absent holds the results of the expected blocks that are listed without a meta.json.
	absent map[ulid.ULID]Result
	others map[string]bool
}

// Run verifies the blocks. It returns an error, with the report so far, if the bucket or the local disk fails.
func Run(ctx context.Context, cfg Config) (Report, error) {
	r := run{Config: cfg, report: Report{Faults: []Result{}}, absent: map[ulid.ULID]Result{}, others: map[string]bool{}}
	before, err := catalogue.ReadNewest(ctx, r.Bucket)
	if err != nil {
		return r.report, err
	}
	if before != nil {
		r.Labels = before.Labels
		r.report.CatalogueMs = before.ListedMs
	}
	r.expected = expectationsOf(before)
	ids, err := listBlocks(ctx, r.Bucket)
	if err != nil {
		return r.report, fmt.Errorf("list the blocks: %w", err)
	}
	var replaced []ulid.ULID
	for i, id := range ids {
		b, err := r.examine(ctx, id)
		if err != nil {
			return r.report, fmt.Errorf("block %s: %w", id, err)
		}
		replaced = append(replaced, r.replacedBy(b)...)
		if r.record(b) && r.Progress != nil {
			r.Progress(i+1, len(ids), b.Result)
		}
	}
	for _, id := range replaced {
		delete(r.expected, id)
	}
	err = r.findMissing(ctx)
	r.report.OtherTenants = slices.Sorted(maps.Keys(r.others))
	return r.report, err
}

func listBlocks(ctx context.Context, from objstore.Bucket) (ids []ulid.ULID, err error) {
	err = from.Iter(ctx, "", func(name string) error {
		if id, ok := layout.BlockOf(name); ok {
			ids = append(ids, id)
		}
		return nil
	})
	slices.SortFunc(ids, ulid.ULID.Compare)
	return slices.Compact(ids), err
}

// record adds a block to the report, and reports whether the block is selected and its state is final.
func (r *run) record(b block) bool {
	_, isExpected := r.expected[b.ID]
	switch {
	case b.isOther:
		r.others[b.Tenant] = true
	case isExpected && b.lacksMeta:
		r.absent[b.ID] = b.Result
		return false
	case b.State == Intact:
		r.report.Blocks++
		r.report.Bytes += b.meta.Bytes
		r.report.Samples += b.meta.Samples
	case b.State == Deleted:
		r.report.Deleted++
	case b.State == Uploading:
		r.report.Uploading++
	default:
		r.report.Faults = append(r.report.Faults, b.Result)
	}
	delete(r.expected, b.ID)
	return !b.isOther
}

// replacedBy returns the expected blocks from which an intact raw block was compacted.
func (r *run) replacedBy(b block) []ulid.ULID {
	if b.State != Intact || b.meta.Resolution > 0 {
		return nil
	}
	return slices.DeleteFunc(slices.Concat(b.meta.SourceIDs, b.meta.Ancestors), func(id ulid.ULID) bool {
		_, isExpected := r.expected[id]
		return id == b.ID || !isExpected
	})
}

// expectation is a block that the bucket must have.
type expectation struct {
	*catalogue.Block
	// isLost is true if the cluster has already reported the block's loss.
	isLost bool
}

// expectationsOf returns the blocks whose samples are wanted. The catalogue may be nil.
func expectationsOf(c *catalogue.Catalogue) map[ulid.ULID]expectation {
	all := map[ulid.ULID]expectation{}
	if c == nil {
		return all
	}
	for i := range c.Blocks {
		if b := &c.Blocks[i]; b.IsLive() || b.Orphaned {
			all[b.ID] = expectation{Block: b}
		}
	}
	for _, losses := range c.Losses {
		for i := range losses {
			if l := &losses[i]; l.ExpiredMs == 0 {
				all[l.ID] = expectation{Block: &l.Block, isLost: true}
			}
		}
	}
	return all
}

// findMissing reports the expected blocks that were not found, unless the cluster has dropped them during the run.
func (r *run) findMissing(ctx context.Context) error {
	if len(r.expected) == 0 {
		return nil
	}
	after, err := catalogue.ReadNewest(ctx, r.Bucket)
	if err != nil {
		return err
	}
	if after == nil {
		return errors.New("the catalogue has vanished during the run")
	}
	still := expectationsOf(after)
	for _, id := range slices.SortedFunc(maps.Keys(r.expected), ulid.ULID.Compare) {
		e, isWanted := still[id]
		if !isWanted || r.isOther(e.Tenant) {
			continue
		}
		fault := Result{ID: id, Tenant: e.Tenant, MinTime: e.MinTime, MaxTime: e.MaxTime, State: Missing, Detail: "the catalogue lists it"}
		if e.isLost {
			fault.Detail = "the cluster has reported its loss"
		}
		if r.absent[id].State == Incomplete {
			fault = r.absent[id]
		}
		r.report.Faults = append(r.report.Faults, fault)
	}
	return nil
}

func (r *run) isOther(tenant string) bool { return cmp.Or(r.Tenant, tenant) != tenant }

// mayBeUploading reports whether a block without meta.json can be an unfinished upload. A catalogue lists the finished
// uploads; without one, the age of the block's ID decides.
func (r *run) mayBeUploading(id ulid.ULID) bool {
	if r.report.CatalogueMs == 0 {
		return time.Since(id.Timestamp()) < layout.MaxUploadAge
	}
	_, isExpected := r.expected[id]
	return !isExpected
}
