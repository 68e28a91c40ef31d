package ship

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"slices"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/storage"

	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/exported"
)

// Members calls the Shipper methods of the same names on the other members. Offers and Holdings return
// the responses by node name. A member that did not respond has the zero value.
type Members interface {
	Offers(ctx context.Context) map[string]Offer
	Holdings(ctx context.Context, w layout.Window) map[string]Holding
	// CanOutvote reports whether the given members alone can have acknowledged a sample of the window, so
	// that the other members may only have a value that was refused. It sends no request.
	CanOutvote(w layout.Window, absent []string) bool
	// Quorum returns the highest write quorum of the window's samples. It sends no request.
	Quorum(w layout.Window) int
	// OpenBlock returns a stream that ends when ctx is canceled.
	OpenBlock(ctx context.Context, node string, key tsdb.Key, id ulid.ULID) (storage.ChunkSeriesSet, error)
	MarkShipped(ctx context.Context, node string, n Notice) error
}

// Offer lists the windows that a node is ready to build.
type Offer struct {
	Bucket  string          `json:"bucket"` // ID of the node's bucket
	Windows []layout.Window `json:"windows"`
	// Building lists the offered windows that the node has begun to build.
	Building []layout.Window `json:"building,omitempty"`
	// Progress increases while the node merges or uploads any block.
	Progress uint64 `json:"progress"`
}

// Holding lists a node's blocks that overlap a window.
type Holding struct {
	Bucket string      `json:"bucket"` // ID of the bucket that has the samples of the shipped blocks
	Blocks []HeldBlock `json:"blocks"`
	// Partial holds the waiting blocks that extend beyond the window.
	Partial []HeldBlock `json:"partial,omitempty"`
	// Truncated is true if blocks were omitted because of maxHeld.
	Truncated bool `json:"truncated,omitempty"`
	// Building is true if the node is building an overlapping window.
	Building bool `json:"building"`
	// Uncut is true if the node has yet to write a block of the window, as after a restart.
	Uncut bool `json:"uncut,omitempty"`
}

// HeldBlock is a node's local block.
type HeldBlock struct {
	ID      ulid.ULID `json:"id"`
	Samples uint64    `json:"samples"`
	Bytes   int64     `json:"bytes"` // size of the chunk files
	Shipped bool      `json:"shipped"`
	Fetched bool      `json:"fetched,omitempty"` // see blockdir.Fetched
	Lost    bool      `json:"lost,omitempty"`    // see Entry.Lost
	// Longer is true if the block extends beyond the window.
	Longer bool `json:"longer,omitempty"`
	// AlsoIn lists the former buckets to which the block was shipped.
	AlsoIn catalogue.Buckets `json:"also_in,omitempty"`
	// Originals is blockdir.Originals.
	Originals string `json:"originals,omitempty"`
}

// Notice reports to a node that the bucket has all samples of some of its blocks within a window.
type Notice struct {
	Window layout.Window `json:"window"`
	Bucket string        `json:"bucket"`
	Blocks []ulid.ULID   `json:"blocks"`
	// Partial holds the blocks that extend beyond the window.
	Partial []ulid.ULID `json:"partial,omitempty"`
}

// maxHeld limits the number of waiting blocks, and of shipped blocks, that one node contributes to a
// merge. Each block needs a stream. Further waiting blocks go into the next merge.
const maxHeld = 32

// Offer returns the due windows in which this node has waiting blocks, unless the bucket fails or the
// node has recently failed to build the window. An impaired node offers only the windows that it has begun.
func (s *Shipper) Offer() Offer {
	out := Offer{Bucket: s.bucketID(), Progress: s.progress.Load()}
	if m := s.cfg.Monitor; m != nil && !m.reachable() {
		return out
	}
	impaired := s.cfg.isImpaired()
	s.statesMu.Lock()
	defer s.statesMu.Unlock()
	for _, state := range s.states {
		for w, a := range state.windows {
			if impaired && w != state.building {
				continue
			}
			if a.due && !state.unconfirmed && (a.err == nil || time.Since(a.failedAt) >= s.cfg.standBack()) {
				out.Windows = append(out.Windows, w)
				if w == state.building {
					out.Building = append(out.Building, w)
				}
			}
		}
	}
	return out
}

// Holding returns this node's blocks that overlap the window. A block counts as shipped if no part of it waits
// within the window. The largest blocks come first. Unreadable blocks are omitted, because the scan
// reports them.
func (s *Shipper) Holding(w layout.Window) Holding {
	out := Holding{Bucket: s.bucketID(), Uncut: s.cfg.AwaitsCut != nil && s.cfg.AwaitsCut(w.Key(), w.MaxTime-1)}
	src, found := s.source(w.Key())
	if !found {
		return out
	}
	// Read this flag before the ledger: a builder clears it after it has notified all members.
	s.statesMu.Lock()
	if state := s.states[w.Key()]; state != nil {
		out.Building = state.building.Overlaps(w.MinTime, w.MaxTime) && state.building != layout.Window{}
	}
	s.statesMu.Unlock()
	s.installing.RLock()
	defer s.installing.RUnlock()
	blocks := src.BlocksIn(w)
	slices.SortStableFunc(blocks, func(a, b blockdir.Block) int { return cmp.Compare(b.Stats.NumSamples, a.Stats.NumSamples) })
	listed := map[bool]int{}
	for _, b := range blocks {
		e, recorded := s.cfg.Ledger.Entry(w.Tenant, w.Incarnation, b.ULID)
		waits := e.waitsWithin(w, b)
		shipped := (recorded && !waits) || s.shippedBySources(src, b)
		if b.Stats.NumSamples == 0 || (!shipped && b.Compaction.Level > 1) {
			continue
		}
		if listed[shipped] == maxHeld {
			out.Truncated = true
			continue
		}
		listed[shipped]++
		lost := waits && !e.isFirstUpload()
		alsoIn := s.cfg.Ledger.alsoIn(b.ULID, out.Bucket)
		held := HeldBlock{b.ULID, b.Stats.NumSamples, layout.ChunkBytes(b), shipped, blockdir.Fetched.Is(b.BlockMeta), lost, !w.Contains(layout.PartOf(b)), alsoIn, blockdir.Originals(b.BlockMeta)}
		if held.Longer && !shipped {
			out.Partial = append(out.Partial, held)
		} else {
			out.Blocks = append(out.Blocks, held)
		}
	}
	return out
}

// OpenBlock verifies a local block and returns its series. A label that collides with an external
// label is renamed, because in the bucket the external label would override it (see package
// exported). The series are in the form exported.Marked, and valid until the closer is called.
func (s *Shipper) OpenBlock(ctx context.Context, key tsdb.Key, id ulid.ULID) (storage.ChunkSeriesSet, io.Closer, error) {
	src, found := s.source(key)
	if !found {
		return nil, nil, fmt.Errorf("this node has no blocks of tenant %s", key.Tenant)
	}
	b, err := s.open(ctx, src, id)
	if err != nil {
		return nil, nil, err
	}
	hints := &storage.SelectHints{Start: math.MinInt64, End: math.MaxInt64, DisableTrimming: true}
	return exported.NamesOf(src.Labels).SelectAll(ctx, b.files.Querier, hints), b, nil
}

// openBlock is a verified local block that is open for reading.
type openBlock struct {
	blockdir.Block
	files *blockdir.Reader
}

func (b openBlock) Close() error { return b.files.Close() }

// open verifies and opens a local block. The TSDB may move the block into its archive directory once,
// at any time, so a failure is retried unless the block is damaged.
func (s *Shipper) open(ctx context.Context, src layout.Source, id ulid.ULID) (openBlock, error) {
	b, err := s.openOnce(ctx, src, id)
	if err != nil && !errors.Is(err, blockdir.ErrDamaged) {
		return s.openOnce(ctx, src, id)
	}
	return b, err
}

func (s *Shipper) openOnce(ctx context.Context, src layout.Source, id ulid.ULID) (b openBlock, err error) {
	if err := s.check(ctx, src, id); err != nil {
		return b, err
	}
	found, _ := tsdb.SelectBlocks(src.Dir, func(other ulid.ULID) bool { return other == id })
	if len(found) == 0 {
		return b, fs.ErrNotExist
	}
	b.Block = found[0]
	b.files, err = blockdir.Open(b.Dir)
	return b, err
}

// MarkShipped adds the blocks of a notice to the ledger. They may be deleted an hour later, also if
// nothing was uploaded for them: the upload that has their samples may have just finished.
func (s *Shipper) MarkShipped(n Notice) error {
	if id := s.bucketID(); id == "" || id != n.Bucket {
		return fmt.Errorf("the blocks were uploaded to bucket %s, but this node uses bucket %q", n.Bucket, id)
	}
	for _, id := range n.Blocks {
		if err := s.cfg.Ledger.markShipped(n.Window, id, s.cfg.Now().UTC()); err != nil {
			return err
		}
	}
	if err := s.markPartsShipped(n); err != nil {
		return err
	}
	s.statesMu.Lock()
	defer s.statesMu.Unlock()
	if state := s.states[n.Window.Key()]; state != nil {
		s.updateWindows(state)
	}
	return nil
}

func (s *Shipper) markPartsShipped(n Notice) error {
	src, found := s.source(n.Window.Key())
	if !found || len(n.Partial) == 0 {
		return nil
	}
	for _, b := range src.BlocksIn(n.Window) {
		_, recorded := s.cfg.Ledger.Entry(src.Tenant, src.Incarnation, b.ULID)
		if !slices.Contains(n.Partial, b.ULID) || (!recorded && s.shippedBySources(src, b)) {
			continue
		}
		if err := s.cfg.Ledger.markPartShipped(n.Window, b, s.cfg.Now().UTC()); err != nil {
			return err
		}
	}
	return nil
}

// bucketID returns the ID of this node's bucket, or "" while the bucket is not confirmed to be the
// one that the ledger refers to.
func (s *Shipper) bucketID() string {
	if m := s.cfg.Monitor; m != nil {
		return m.ID()
	}
	if s.cfg.Bucket == nil {
		return noBucket
	}
	return "unmonitored"
}

// source returns the directories of a tenant, which may be newer than the last scan.
func (s *Shipper) source(key tsdb.Key) (layout.Source, bool) {
	s.statesMu.Lock()
	state, known := s.states[key]
	if known {
		defer s.statesMu.Unlock()
		return state.src, true
	}
	s.statesMu.Unlock()
	for _, src := range s.cfg.Sources() {
		if src.Key() == key {
			return src, true
		}
	}
	return layout.Source{}, false
}
