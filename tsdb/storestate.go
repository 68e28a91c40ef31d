package tsdb

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/muster-metrics/muster/tsdb/durable"
	"github.com/muster-metrics/muster/tsdb/torn"
)

const (
	runName  = "run.json"  // file that records the last fsync, the boot ID, and whether the shutdown was clean
	gapsName = "gaps.json" // file that records each tenant's time ranges with missing samples
)

// runRecord is the content of run.json, in which one run of the DB leaves its state for the next.
type runRecord struct {
	BootID string `json:"boot_id"`
	Synced int64  `json:"synced"` // time up to which all WAL and WBL writes were fsynced, in Unix milliseconds
	Clean  bool   `json:"clean"`  // whether the DB shut down cleanly with all data on disk
	// Manifests is true if the process kept the tenants' file manifests up to date. Older releases
	// omit the field.
	Manifests bool `json:"manifests"`
}

// storeState is the state that the DB persists across restarts: the time of the last fsync, the
// time ranges in which crashes lost samples (gaps), and the damaged blocks. The WAL is written on
// each commit and fsynced later, so a process crash loses nothing, and a machine crash loses the
// writes since the last fsync.
type storeState struct {
	dir       string
	manifests string // directory of the tenants' file manifests (Config.ManifestDir)
	bootID    string
	now       func() time.Time
	fsync     func(path string) error
	clean     atomic.Bool // whether the previous run shut down cleanly

	saving  sync.Mutex // held while the state is changed and written to disk
	loaded  bool       // whether gaps.json was loaded; guarded by the saving mutex
	unsaved bool       // whether the last write of gaps.json failed; guarded by the saving mutex
	added   uint64     // number of sample losses recorded since startup; guarded by the saving mutex
	noticed int64      // detection time of the latest sample loss (Gap.Noticed); guarded by the saving mutex
	// mu guards the fields below. Writers hold both the saving mutex and mu; readers need only mu,
	// so they never wait for the disk.
	mu      sync.Mutex
	run     runRecord
	gaps    map[string][]Gap
	damaged map[string][]DamagedBlock
}

// allTenants is the pseudo-key for time ranges in which every tenant is missing samples, including
// tenants unknown to this store.
var allTenants = Key{Tenant: "*"}

func newStoreState(cfg Config) *storeState {
	return &storeState{dir: cfg.Dir, manifests: cfg.ManifestDir, bootID: cfg.BootID, now: cfg.Now, fsync: cfg.fsync, gaps: map[string][]Gap{}, damaged: map[string][]DamagedBlock{}}
}

// open reads the state that the previous process left. If that process did not shut down cleanly
// and the machine has rebooted since, each tenant is recorded as missing samples from the last
// fsync until now, and its logs are marked as incomplete. These records are
// durable before run.json is replaced.
func (s *storeState) open(keys []Key, now time.Time) error {
	s.saving.Lock()
	defer s.saving.Unlock()
	if err := s.loadGaps(); err != nil {
		return err
	}
	last := runRecord{Synced: math.MinInt64}
	err := durable.ReadJSON(filepath.Join(s.dir, runName), &last)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err == nil && !last.Manifests {
		if err := s.discardManifests(); err != nil {
			return err
		}
	}
	s.clean.Store(last.Clean)
	switch {
	case last.Clean:
	case last.BootID != s.bootID:
		// After a power failure, the clock may lag until NTP corrects it.
		at := now.UnixMilli()
		gap := Gap{Mint: max(min(last.Synced, at), 0), Maxt: max(last.Synced, at), PowerCut: true}
		for _, k := range keys {
			s.add(k, gap)
			if dir := filepath.Join(s.dir, k.String()); !idleNoteIsValid(dir) { // an idle TSDB was closed cleanly
				if err := torn.Incomplete.Set(dir); err != nil {
					return err
				}
			}
		}
		if len(keys) > 0 {
			if err := s.saveGaps(); err != nil {
				return err
			}
		}
	default:
		// The process crashed but the machine did not, so all writes are still in the page cache.
		for _, k := range keys {
			if err := syncLogs(filepath.Join(s.dir, k.String()), map[string]int{}, s.fsync); err != nil {
				return err
			}
		}
	}
	return s.saveRun(runRecord{BootID: s.bootID, Synced: now.UnixMilli()})
}

// discardManifests removes the manifests after an older release has changed the tenants' files.
func (s *storeState) discardManifests() error {
	if err := os.RemoveAll(s.manifests); err != nil {
		return fmt.Errorf("discard outdated manifests: %w", err)
	}
	if err := durable.MakeDir(s.manifests); err != nil {
		return fmt.Errorf("discard outdated manifests: %w", err)
	}
	if err := durable.Sync(s.manifests); err != nil {
		return fmt.Errorf("discard outdated manifests: %w", err)
	}
	if len(s.gaps)+len(s.damaged) == 0 {
		return nil
	}
	return s.saveGaps()
}

// markSynced records that all samples written before the given time are on disk, and whether the DB
// has shut down cleanly.
func (s *storeState) markSynced(at time.Time, stopped bool) error {
	s.saving.Lock()
	defer s.saving.Unlock()
	return s.saveRun(runRecord{BootID: s.bootID, Synced: at.UnixMilli(), Clean: stopped})
}

func (s *storeState) lastSync() int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.run.Synced
}

// declareGap records time ranges in which a tenant is missing samples, and saves them to disk. It
// may be called before open.
func (s *storeState) declareGap(k Key, gaps ...Gap) error {
	s.saving.Lock()
	defer s.saving.Unlock()
	if err := s.loadGaps(); err != nil {
		return err
	}
	noticed := s.notice()
	for _, gap := range gaps {
		if !gap.PowerCut {
			gap.Noticed = noticed
		}
		s.add(k, gap)
	}
	return s.saveGaps()
}

// notice returns a strictly increasing detection time for a new loss of samples (see
// Gap.Noticed). The caller holds the saving mutex.
func (s *storeState) notice() int64 {
	s.noticed = max(s.noticed+1, s.now().UnixMilli())
	return s.noticed
}

// markRefetched implements Gaps.MarkRefetched.
func (s *storeState) markRefetched(gap Gap, added uint64) error {
	s.saving.Lock()
	defer s.saving.Unlock()
	if s.added != added {
		return ErrGapAdded
	}
	marked := gap
	marked.Refetched = true
	s.mu.Lock()
	for name, all := range s.gaps {
		if i := slices.Index(all, gap); i >= 0 {
			s.gaps[name] = AddGap(slices.Delete(slices.Clone(all), i, i+1), marked)
		}
	}
	for name, blocks := range s.damaged {
		blocks = slices.Clone(blocks)
		for i, b := range blocks {
			blocks[i].Refetched = b.Refetched || b.written() == gap
		}
		s.damaged[name] = blocks
	}
	s.mu.Unlock()
	return s.saveGaps()
}

// fillGap implements Gaps.Fill.
func (s *storeState) fillGap(filled Gap, left map[Key][]Gap, added uint64) error {
	s.saving.Lock()
	defer s.saving.Unlock()
	if s.added != added {
		return ErrGapAdded
	}
	rest, gaps, damaged := map[string][]Gap{}, map[string][]Gap{}, map[string][]DamagedBlock{}
	for k, parts := range left {
		rest[k.String()] = parts
		gaps[k.String()] = nil // visit this tenant below, even if its only gaps are the ones recorded for all tenants
	}
	maps.Copy(gaps, s.gaps)
	for name, all := range gaps {
		if len(rest[name]) > 0 {
			for _, g := range s.gaps[allTenants.String()] { // copy the gaps that apply to all tenants into this tenant's list
				if part, ok := g.part(filled); ok {
					all = AddGap(all, part)
				}
			}
		}
		if gaps[name] = unfilled(all, filled, rest[name]); len(gaps[name]) == 0 {
			delete(gaps, name)
		}
	}
	for name, blocks := range s.damaged {
		for _, b := range blocks {
			damaged[name] = append(damaged[name], b.filled(filled, rest[name]))
			// The damaged block may count as repaired from now on, but queries must still warn
			// about samples that the other replicas lost in power failures.
			for _, l := range rest[name] {
				if part, ok := b.written().part(l); ok && l.Fetched && !b.Replaced {
					gaps[name] = AddGap(gaps[name], part.fetched())
				}
			}
		}
	}
	if maps.EqualFunc(gaps, s.gaps, slices.Equal) && maps.EqualFunc(damaged, s.damaged, slices.Equal) {
		return nil
	}
	s.mu.Lock()
	s.gaps, s.damaged = gaps, damaged
	s.mu.Unlock()
	return s.saveGaps()
}

// gapsAdded returns the number of sample losses recorded since startup.
func (s *storeState) gapsAdded() uint64 {
	s.saving.Lock()
	defer s.saving.Unlock()
	return s.added
}

// allGaps returns the time ranges in which any tenant is missing samples, without duplicates.
func (s *storeState) allGaps() []Gap {
	s.mu.Lock()
	defer s.mu.Unlock()
	seen := map[Gap]struct{}{}
	for _, gaps := range s.gaps {
		for _, g := range gaps {
			seen[g] = struct{}{}
		}
	}
	for _, blocks := range s.damaged {
		for _, b := range blocks {
			if !b.Replaced {
				seen[b.written()] = struct{}{}
			}
		}
	}
	return slices.SortedFunc(maps.Keys(seen), byMinTime)
}

// forget removes a tenant's records of missing samples and damaged blocks.
func (s *storeState) forget(k Key) error {
	s.saving.Lock()
	defer s.saving.Unlock()
	if len(s.gaps[k.String()])+len(s.damaged[k.String()]) == 0 {
		return nil
	}
	setList(s, s.gaps, k, nil)
	setList(s, s.damaged, k, nil)
	return s.saveGaps()
}

// gapsOf returns the time ranges in which a tenant is missing samples, including the ranges of its
// damaged blocks.
func (s *storeState) gapsOf(k Key) []Gap {
	s.mu.Lock()
	defer s.mu.Unlock()
	gaps := slices.Clone(s.gaps[k.String()])
	for _, b := range s.damaged[k.String()] {
		if part, ok := b.Gap.part(b.written()); ok && !b.Replaced {
			gaps = AddGap(gaps, part)
		}
	}
	for _, g := range s.gaps[allTenants.String()] {
		gaps = AddGap(gaps, g)
	}
	return gaps
}

// powerCutSince reports whether the tenant has a time range of samples lost in a power failure that
// ends at or after the given time. After a WAL repair, the caller passes the start of the WAL's lost
// range to find out whether a power failure caused the corruption.
func (s *storeState) powerCutSince(k Key, time int64) bool {
	return slices.ContainsFunc(s.gapsOf(k), func(g Gap) bool { return g.PowerCut && g.Maxt >= time })
}

func (s *storeState) damagedOf(k Key) []DamagedBlock {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.damaged[k.String()] // the slice is safe to share, because setList replaces it instead of modifying it
}

// withDamage returns the sorted keys of the tenants that have damaged blocks.
func (s *storeState) withDamage() (keys []Key) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for name := range s.damaged {
		if k, ok := ParseKey(name); ok {
			keys = append(keys, k)
		}
	}
	slices.SortFunc(keys, Key.Compare)
	return keys
}

// changeDamaged replaces a tenant's list of damaged blocks with the result of the given function,
// and saves it.
func (s *storeState) changeDamaged(k Key, change func([]DamagedBlock) []DamagedBlock) error {
	s.saving.Lock()
	defer s.saving.Unlock()
	s.added++
	setList(s, s.damaged, k, change(slices.Clone(s.damaged[k.String()])))
	return s.saveGaps()
}

func (s *storeState) add(k Key, gap Gap) {
	s.added++
	setList(s, s.gaps, k, AddGap(s.gaps[k.String()], gap))
}

// setList replaces a tenant's list in one of the state's maps. The caller holds the saving mutex.
func setList[T any](s *storeState, all map[string][]T, k Key, list []T) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(list) == 0 {
		delete(all, k.String())
		return
	}
	all[k.String()] = list
}

func (s *storeState) saveRun(r runRecord) error {
	r.Manifests = true
	if err := makeMissingDir(s.dir); err != nil {
		return err
	}
	if err := durable.WriteJSON(filepath.Join(s.dir, runName), r); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.run = r
	return nil
}

// savedGap is an entry of gaps.json: a time range with missing samples. Older releases ignore the
// Block field and treat a damaged block's time range like any other entry.
type savedGap struct {
	Gap
	Block *DamagedBlock `json:"damaged_block,omitempty"`
}

// retrySave writes gaps.json again if the last attempt failed.
func (s *storeState) retrySave() error {
	s.saving.Lock()
	defer s.saving.Unlock()
	if !s.unsaved {
		return nil
	}
	return s.saveGaps()
}

func (s *storeState) saveGaps() (err error) {
	defer func() { s.unsaved = err != nil }()
	all := map[string][]savedGap{}
	for k, gaps := range s.gaps {
		for _, g := range gaps {
			all[k] = append(all[k], savedGap{Gap: g})
		}
	}
	for k, blocks := range s.damaged {
		for _, b := range blocks {
			all[k] = append(all[k], savedGap{b.Gap, &b})
		}
	}
	// Write gaps.json twice. The copy in the manifest directory survives the deletion of the
	// directory that holds the tenants.
	for _, dir := range []string{s.dir, s.manifests} {
		if err := makeMissingDir(dir); err != nil {
			return err
		}
		if err := durable.WriteJSON(filepath.Join(dir, gapsName), all); err != nil {
			return err
		}
	}
	return nil
}

func (s *storeState) loadGaps() error {
	if s.loaded {
		return nil
	}
	var all map[string][]savedGap
	err := durable.ReadJSON(filepath.Join(s.dir, gapsName), &all)
	if errors.Is(err, fs.ErrNotExist) {
		err = durable.ReadJSON(filepath.Join(s.manifests, gapsName), &all)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for k, saved := range all {
		for _, g := range saved {
			s.noticed = max(s.noticed, g.Noticed)
			if g.Block == nil {
				s.gaps[k] = append(s.gaps[k], g.Gap)
				continue
			}
			g.Block.Gap = g.Gap
			s.damaged[k] = append(s.damaged[k], *g.Block)
		}
	}
	s.loaded = true
	return nil
}

// kernelBootID returns the kernel's ID for the current boot of the machine, or "unknown" if it
// cannot be read.
func kernelBootID() string {
	b, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil {
		return "unknown"
	}
	return strings.TrimSpace(string(b))
}
