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
)

const (
	runName  = "run.json"  // the last sync, the machine's boot, and whether the stop was clean
	gapsName = "gaps.json" // gaps by key
)

// runRecord is what a run of the DB leaves for the next one, in run.json.
type runRecord struct {
	BootID string `json:"boot_id"`
	Synced int64  `json:"synced"` // all logs were on the disk at this time, in ms
	Clean  bool   `json:"clean"`  // stopped in order, everything on the disk
	// Manifests is true if the run has kept the manifests up to date. Older releases drop the field.
	Manifests bool `json:"manifests"`
}

// storeState is kept in files for the next run: when the logs were last synced, the gaps that
// crashes may have left, and the damaged blocks. Logs are written at each commit and synced
// later, so the end of the process loses nothing, and the end of the machine what came after
// the last sync.
type storeState struct {
	dir       string
	manifests string // Config.ManifestDir
	bootID    string
	now       func() time.Time
	clean     atomic.Bool // the last run has stopped cleanly

	saving  sync.Mutex // held by the one who changes the state and writes the files
	loaded  bool       // the gaps of the last run; the holder of saving uses it
	unsaved bool       // the last saveGaps failed; the holder of saving uses it
	added   uint64     // how often a gap was added; the holder of saving uses it
	noticed int64      // the highest Noticed of any gap; the holder of saving uses it
	// mu guards the fields below. They change only while both are held, and a reader never
	// waits for the disk.
	mu      sync.Mutex
	run     runRecord
	gaps    map[string][]Interval
	damaged map[string][]DamagedBlock
}

// allTenants is the key of gaps that every tenant has, also those that this store does not know.
var allTenants = Key{Tenant: "*"}

func newStoreState(cfg Config) *storeState {
	return &storeState{dir: cfg.Dir, manifests: cfg.ManifestDir, bootID: cfg.BootID, now: cfg.Now, gaps: map[string][]Interval{}, damaged: map[string][]DamagedBlock{}}
}

// open reads the state of the last run. If that did not stop cleanly and the machine has
// booted since, each key gets a gap from the last sync until now. The gaps are on the disk
// before run.json is replaced.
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
		// After a power cut the clock may be behind until NTP corrects it.
		at := now.UnixMilli()
		gap := Interval{Mint: max(min(last.Synced, at), 0), Maxt: max(last.Synced, at), PowerCut: true}
		for _, k := range keys {
			s.add(k, gap)
		}
		if len(keys) > 0 {
			if err := s.saveGaps(); err != nil {
				return err
			}
		}
	default:
		// Only the process ended: the page cache has everything.
		for _, k := range keys {
			if err := syncLogs(filepath.Join(s.dir, k.String()), map[string]int{}); err != nil {
				return err
			}
		}
	}
	return s.saveRun(runRecord{BootID: s.bootID, Synced: now.UnixMilli()})
}

// discardManifests removes the manifests after an older release has changed the tenants' files.
func (s *storeState) discardManifests() error {
	if err := errors.Join(os.RemoveAll(s.manifests), durable.MakeDir(s.manifests), durable.Sync(s.manifests)); err != nil {
		return fmt.Errorf("discard outdated manifests: %w", err)
	}
	if len(s.gaps)+len(s.damaged) == 0 {
		return nil
	}
	return s.saveGaps()
}

// markSynced notes that all samples written before a time are on the disk, and whether the
// run has stopped cleanly.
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

// declareGap adds gaps and writes them to the disk. It may come before open.
func (s *storeState) declareGap(k Key, gaps ...Interval) error {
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

// notice returns Interval.Noticed for a new loss. The caller holds saving.
func (s *storeState) notice() int64 {
	s.noticed = max(s.noticed+1, s.now().UnixMilli())
	return s.noticed
}

// markRefetched implements Gaps.MarkRefetched.
func (s *storeState) markRefetched(gap Interval, added uint64) error {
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

// fillGap does what Gaps.Fill says.
func (s *storeState) fillGap(filled Interval, left map[Key][]Interval, added uint64) error {
	s.saving.Lock()
	defer s.saving.Unlock()
	if s.added != added {
		return ErrGapAdded
	}
	rest, gaps, damaged := map[string][]Interval{}, map[string][]Interval{}, map[string][]DamagedBlock{}
	for k, parts := range left {
		rest[k.String()] = parts
		gaps[k.String()] = nil // it may only have those of all tenants
	}
	maps.Copy(gaps, s.gaps)
	for name, all := range gaps {
		if len(rest[name]) > 0 {
			for _, g := range s.gaps[allTenants.String()] { // what it has of these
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
			// The block's gap may end here, but queries must still warn of what power cuts took from the other replicas.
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

// gapsAdded counts the gaps that were added since the start.
func (s *storeState) gapsAdded() uint64 {
	s.saving.Lock()
	defer s.saving.Unlock()
	return s.added
}

// allGaps gives the gaps of all keys, equal ones once.
func (s *storeState) allGaps() []Interval {
	s.mu.Lock()
	defer s.mu.Unlock()
	seen := map[Interval]struct{}{}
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
	return slices.SortedFunc(maps.Keys(seen), byBegin)
}

// forget removes the gaps and damaged blocks of a key.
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

// gapsOf gives the gaps of a key, also those of its damaged blocks.
func (s *storeState) gapsOf(k Key) []Interval {
	s.mu.Lock()
	defer s.mu.Unlock()
	gaps := slices.Clone(s.gaps[k.String()])
	for _, b := range s.damaged[k.String()] {
		if part, ok := b.Interval.part(b.written()); ok && !b.Replaced {
			gaps = AddGap(gaps, part)
		}
	}
	for _, g := range s.gaps[allTenants.String()] {
		gaps = AddGap(gaps, g)
	}
	return gaps
}

// powerCutSince says whether the machine of a key has lost power since a time. If that is the
// time of the newest sample in a torn log, the power cut has torn it.
func (s *storeState) powerCutSince(k Key, time int64) bool {
	return slices.ContainsFunc(s.gapsOf(k), func(g Interval) bool { return g.PowerCut && g.Maxt >= time })
}

func (s *storeState) damagedOf(k Key) []DamagedBlock {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.damaged[k.String()] // setList replaces the slice
}

// withDamage returns the keys that have damaged blocks, in order.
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

// changeDamaged replaces a key's damaged blocks by what change makes of them.
func (s *storeState) changeDamaged(k Key, change func([]DamagedBlock) []DamagedBlock) error {
	s.saving.Lock()
	defer s.saving.Unlock()
	s.added++
	setList(s, s.damaged, k, change(slices.Clone(s.damaged[k.String()])))
	return s.saveGaps()
}

func (s *storeState) add(k Key, gap Interval) {
	s.added++
	setList(s, s.gaps, k, AddGap(s.gaps[k.String()], gap))
}

// setList replaces what one of the state's maps has of a key. The caller holds saving.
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
	if err := errors.Join(makeMissingDir(s.dir), durable.WriteJSON(filepath.Join(s.dir, runName), r)); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.run = r
	return nil
}

// savedGap is a gap in gaps.json. Releases without the second field count the time of a
// damaged block as any other gap.
type savedGap struct {
	Interval
	Block *DamagedBlock `json:"damaged_block,omitempty"`
}

// retrySave writes the gaps if the last attempt has failed.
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
			all[k] = append(all[k], savedGap{Interval: g})
		}
	}
	for k, blocks := range s.damaged {
		for _, b := range blocks {
			all[k] = append(all[k], savedGap{b.Interval, &b})
		}
	}
	// The copy beside the manifests survives the deletion of the tenants' folder.
	for _, dir := range []string{s.dir, s.manifests} {
		if err := errors.Join(makeMissingDir(dir), durable.WriteJSON(filepath.Join(dir, gapsName), all)); err != nil {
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
			if s.noticed = max(s.noticed, g.Noticed); g.Block == nil {
				s.gaps[k] = append(s.gaps[k], g.Interval)
				continue
			}
			g.Block.Interval = g.Interval
			s.damaged[k] = append(s.damaged[k], *g.Block)
		}
	}
	s.loaded = true
	return nil
}

// kernelBootID identifies this boot of the machine. If the system has no id, every start of
// the process counts as a boot: a needless gap is better than a missing one.
func kernelBootID() string {
	b, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil {
		return "unknown"
	}
	return strings.TrimSpace(string(b))
}
