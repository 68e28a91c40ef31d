package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/muster-metrics/muster/cluster/timing"
)

// Each node takes a snapshot of its control state once a day and keeps it on its own disk,
// so that any disk that survives has one. The leader also keeps them in the bucket.
const (
	scheduleEvery = 24 * time.Hour
	scheduleKeep  = 14
	// scheduleLook is how often the node checks whether a snapshot is due, and how long it
	// runs before its first one.
	scheduleLook = time.Minute
	// scheduleRetry is the pause after a failure.
	scheduleRetry = 10 * time.Minute

	archiveSuffix = ".snapshot"
	archiveStamp  = "20060102T150405Z"
)

// SnapshotStore stores snapshots outside of this machine. A name has the form
// <cluster id>/<name of the snapshot>.
type SnapshotStore interface {
	Put(ctx context.Context, name string, r io.Reader) error
	// List returns the names of a cluster's snapshots, without the cluster's id.
	List(ctx context.Context, cluster string) ([]string, error)
	Delete(ctx context.Context, name string) error
}

// place is where snapshots are kept: the local disk or the bucket.
type place struct {
	name    string
	known   bool      // last was looked up
	last    time.Time // when the newest was taken; zero: there is none
	retryAt time.Time
	failed  int
}

// due says whether a snapshot should be taken. The time of the newest one does not count if
// it is more than an hour in the future: the clock was set back.
func (p *place) due(now time.Time) bool {
	age := now.Sub(p.last)
	return !now.Before(p.retryAt) && (age >= scheduleEvery || age < -time.Hour)
}

// Schedule takes a snapshot of the control state once a day.
type Schedule struct {
	dir   string
	shelf SnapshotStore // nil: none
	// write writes a snapshot of the state that this node has.
	write func(io.Writer) error
	// cluster is the id of the cluster, "" if there is none, and whether this
	// node leads it.
	cluster func() (id string, leads bool)
	log     *slog.Logger

	mu            sync.Mutex
	local, bucket place
}

// NewSchedule keeps snapshots in dir and, if this node leads, on the shelf.
func NewSchedule(dir string, shelf SnapshotStore, write func(io.Writer) error, cluster func() (string, bool), log *slog.Logger) *Schedule {
	return &Schedule{
		dir: dir, shelf: shelf, write: write, cluster: cluster, log: log,
		local: place{name: "local"}, bucket: place{name: "bucket"},
	}
}

// Run takes the snapshots that are due until ctx ends. One that was due while the node was
// off is taken after its start. A snapshot replaces the oldest one and is named by its time, so
// none is taken while clock returns the zero time.
func (s *Schedule) Run(ctx context.Context, clock func() time.Time) {
	timing.Every(ctx, scheduleLook, func() {
		if now := clock(); !now.IsZero() {
			s.look(ctx, now)
		}
	})
}

func (s *Schedule) look(ctx context.Context, now time.Time) {
	id, leads := s.cluster()
	if id == "" {
		return
	}
	s.tend(&s.local, now, func() (time.Time, error) { return newestIn(s.listLocal()) }, func() error { return s.keepLocal(now) })
	if s.shelf == nil || !leads {
		s.bucket.known = false // another leader may keep them meanwhile
		return
	}
	s.tend(&s.bucket, now,
		func() (time.Time, error) { return newestIn(s.shelf.List(ctx, id)) },
		func() error { return s.keepShelved(ctx, id, now) })
}

// tend takes a snapshot for a place if one is due. mu guards what others read; only this
// goroutine writes.
func (s *Schedule) tend(p *place, now time.Time, newest func() (time.Time, error), keep func() error) {
	var err error
	if !p.known {
		var last time.Time
		if last, err = newest(); err == nil {
			s.mu.Lock()
			p.known, p.last = true, last
			s.mu.Unlock()
		}
	}
	if !p.due(now) {
		return
	}
	if err == nil {
		err = keep()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if err != nil {
		p.failed++
		p.retryAt = now.Add(scheduleRetry)
		s.log.Error("daily snapshot failed", "place", p.name, "err", err, "next_try", p.retryAt)
		return
	}
	p.last, p.retryAt = now, time.Time{}
	s.log.Info("daily snapshot taken", "place", p.name)
}

// keepLocal writes a snapshot to this machine's disk and drops the oldest ones.
func (s *Schedule) keepLocal(now time.Time) error {
	if err := os.MkdirAll(s.dir, 0o700); err != nil {
		return fmt.Errorf("make the folder of snapshots: %w", err)
	}
	if _, err := SaveArchive(filepath.Join(s.dir, archiveName(now)), s.write); err != nil {
		return err
	}
	names, err := s.listLocal()
	if err != nil {
		return err
	}
	for _, name := range surplusOf(names) {
		if err := os.Remove(filepath.Join(s.dir, name)); err != nil {
			return fmt.Errorf("drop the oldest snapshot: %w", err)
		}
	}
	return nil
}

// keepShelved uploads a snapshot to the bucket and drops the oldest ones. The snapshot is
// first written to the disk and read back.
func (s *Schedule) keepShelved(ctx context.Context, id string, now time.Time) error {
	file, err := os.CreateTemp(s.dir, ".bucket"+archiveSuffix+"-*")
	if err != nil {
		return fmt.Errorf("write a snapshot for the bucket: %w", err)
	}
	path := file.Name()
	defer os.Remove(path)
	if err := file.Close(); err != nil {
		return fmt.Errorf("write a snapshot for the bucket: %w", err)
	}
	if _, err := SaveArchive(path, s.write); err != nil {
		return err
	}
	if file, err = os.Open(path); err != nil {
		return fmt.Errorf("write a snapshot for the bucket: %w", err)
	}
	defer file.Close()
	if err := s.shelf.Put(ctx, id+"/"+archiveName(now), file); err != nil {
		return fmt.Errorf("bring a snapshot to the bucket: %w", err)
	}
	names, err := s.shelf.List(ctx, id)
	if err != nil {
		return fmt.Errorf("list the bucket's snapshots: %w", err)
	}
	for _, name := range surplusOf(names) {
		if err := s.shelf.Delete(ctx, id+"/"+name); err != nil {
			return fmt.Errorf("drop the bucket's oldest snapshot: %w", err)
		}
	}
	return nil
}

// listLocal lists the snapshots on this disk, and deletes files that a crash left half
// written.
func (s *Schedule) listLocal() ([]string, error) {
	entries, err := os.ReadDir(s.dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("list the snapshots: %w", err)
	}
	var names []string
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), ".") && strings.Contains(e.Name(), archiveSuffix+"-") {
			if err := os.Remove(filepath.Join(s.dir, e.Name())); err != nil {
				return nil, fmt.Errorf("clear a snapshot that was cut off: %w", err)
			}
			continue
		}
		names = append(names, e.Name())
	}
	return names, nil
}

// Last is when this node took the newest snapshot for its disk and for the bucket; zero:
// never.
func (s *Schedule) Last() (local, bucket time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.local.last, s.bucket.last
}

// Collectors are the metrics of the schedule.
func (s *Schedule) Collectors() []prometheus.Collector {
	var out []prometheus.Collector
	for _, p := range []*place{&s.local, &s.bucket} {
		labels := prometheus.Labels{"place": p.name}
		out = append(out,
			prometheus.NewGaugeFunc(prometheus.GaugeOpts{
				Name: "muster_snapshot_last_success_timestamp_seconds", ConstLabels: labels,
				Help: "When the newest snapshot on schedule was taken; 0: none, or not by this node.",
			}, func() float64 {
				s.mu.Lock()
				defer s.mu.Unlock()
				if p.last.IsZero() {
					return 0
				}
				return float64(p.last.Unix())
			}),
			prometheus.NewCounterFunc(prometheus.CounterOpts{
				Name: "muster_snapshot_failures_total", ConstLabels: labels, Help: "Snapshots on schedule that failed.",
			}, func() float64 {
				s.mu.Lock()
				defer s.mu.Unlock()
				return float64(p.failed)
			}))
	}
	return out
}

func archiveName(at time.Time) string { return at.UTC().Format(archiveStamp) + archiveSuffix }

// archiveTime is when the snapshot of that name was taken; false: the file is not one of
// this schedule.
func archiveTime(name string) (time.Time, bool) {
	stamp, ok := strings.CutSuffix(name, archiveSuffix)
	if !ok {
		return time.Time{}, false
	}
	at, err := time.Parse(archiveStamp, stamp)
	return at, err == nil
}

func newestIn(names []string, err error) (time.Time, error) {
	var newest time.Time
	for _, name := range names {
		if at, ok := archiveTime(name); ok && at.After(newest) {
			newest = at
		}
	}
	return newest, err
}

// surplusOf are the oldest snapshots, beyond the number to keep.
func surplusOf(names []string) []string {
	own := slices.DeleteFunc(slices.Clone(names), func(name string) bool { _, ok := archiveTime(name); return !ok })
	slices.SortFunc(own, func(a, b string) int { return cmp.Compare(b, a) })
	return own[min(len(own), scheduleKeep):]
}
