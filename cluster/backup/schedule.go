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

// Each node saves a daily snapshot of its control state to its own disk, so that any surviving disk
// has one. The leader also uploads a snapshot to the bucket.
const (
	scheduleEvery = 24 * time.Hour
	scheduleKeep  = 14
	// scheduleCheckInterval is how often the node checks whether a snapshot is due. It is also the delay
	// before the first check.
	scheduleCheckInterval = time.Minute
	// startInterval is the time between two calls of Schedule.Created before the first check.
	startInterval = 3 * time.Second
	// scheduleRetry is the delay after a failed snapshot.
	scheduleRetry = 10 * time.Minute

	archiveSuffix = ".snapshot"
	archiveStamp  = "20060102T150405Z"
)

// SnapshotStore stores snapshots outside of this machine. A name has the form
// <cluster id>/<name of the snapshot>.
type SnapshotStore interface {
	Put(ctx context.Context, name string, r io.Reader) error
	// List returns the names of a cluster's snapshots, without the cluster ID prefix.
	List(ctx context.Context, cluster string) ([]string, error)
	Delete(ctx context.Context, name string) error
}

// destination holds the schedule state of one snapshot destination: the local disk or the bucket.
type destination struct {
	name    string
	known   bool      // whether the time of the newest snapshot has been looked up
	last    time.Time // time of the newest snapshot; zero if there is none
	retryAt time.Time
	failed  int
}

// due reports whether a snapshot should be taken. The newest snapshot is ignored if it is dated
// more than an hour in the future, which means that the clock was set back.
func (p *destination) due(now time.Time) bool {
	age := now.Sub(p.last)
	return !now.Before(p.retryAt) && (age >= scheduleEvery || age < -time.Hour)
}

// Schedule takes a snapshot of the control state once a day.
type Schedule struct {
	// Created returns the time of the cluster's creation, and whether the node has a leader. It may be nil.
	Created func() (time.Time, bool)

	dir   string
	store SnapshotStore // snapshot storage in the bucket; nil if no bucket is configured
	// write writes a snapshot of this node's control state.
	write func(io.Writer) error
	// cluster returns the cluster ID ("" if there is no cluster) and whether this node
	// is the leader.
	cluster func() (id string, leads bool)
	log     *slog.Logger

	mu            sync.Mutex
	local, bucket destination
}

// NewSchedule returns a Schedule that saves snapshots in dir and, while this node is the leader, in
// the SnapshotStore.
func NewSchedule(dir string, store SnapshotStore, write func(io.Writer) error, cluster func() (string, bool), log *slog.Logger) *Schedule {
	return &Schedule{
		dir: dir, store: store, write: write, cluster: cluster, log: log,
		local: destination{name: "local"}, bucket: destination{name: "bucket"},
	}
}

// Run takes snapshots when they are due, until ctx is done. A snapshot missed during downtime is
// taken after the start. Snapshots are named and pruned by time, so none is taken while the clock
// callback returns the zero time, which means that the time cannot be trusted.
func (s *Schedule) Run(ctx context.Context, clock func() time.Time) {
	for range scheduleCheckInterval / startInterval {
		select {
		case <-ctx.Done():
			return
		case <-time.After(startInterval):
			s.catchUp(clock)
		}
	}
	check := func() {
		if now := clock(); !now.IsZero() {
			s.check(ctx, now)
		}
	}
	check()
	timing.Every(ctx, scheduleCheckInterval, check)
}

// catchUp checks the local snapshots early in a cluster that is old enough for `cluster verify` to require one.
func (s *Schedule) catchUp(clock func() time.Time) {
	if s.Created == nil {
		return
	}
	created, hasLeader := s.Created()
	if now := clock(); hasLeader && now.Sub(created) >= scheduleEvery {
		s.checkLocal(now)
	}
}

func (s *Schedule) checkLocal(now time.Time) {
	s.snapshotIfDue(&s.local, now, func() (time.Time, error) { return newestIn(s.listLocal()) }, func() error { return s.saveLocal(now) })
}

func (s *Schedule) check(ctx context.Context, now time.Time) {
	id, leads := s.cluster()
	if id == "" {
		return
	}
	s.checkLocal(now)
	if s.store == nil || !leads {
		s.bucket.known = false // list the bucket again on becoming the leader, because another leader may upload snapshots meanwhile
		return
	}
	s.snapshotIfDue(&s.bucket, now,
		func() (time.Time, error) { return newestIn(s.store.List(ctx, id)) },
		func() error { return s.saveToBucket(ctx, id, now) })
}

// snapshotIfDue takes a snapshot for a destination if one is due. Only this goroutine writes the
// destination's state, so it locks mu only for writing.
func (s *Schedule) snapshotIfDue(p *destination, now time.Time, newest func() (time.Time, error), keep func() error) {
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

// saveLocal writes a snapshot to this machine's disk and drops the oldest ones.
func (s *Schedule) saveLocal(now time.Time) error {
	if err := os.MkdirAll(s.dir, 0o700); err != nil {
		return fmt.Errorf("create the snapshot directory: %w", err)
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
			return fmt.Errorf("delete the oldest snapshot: %w", err)
		}
	}
	return nil
}

// saveToBucket uploads a snapshot to the bucket and drops the oldest ones. The snapshot is
// first written to the disk and read back.
func (s *Schedule) saveToBucket(ctx context.Context, id string, now time.Time) error {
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
	if err := s.store.Put(ctx, id+"/"+archiveName(now), file); err != nil {
		return fmt.Errorf("upload a snapshot to the bucket: %w", err)
	}
	names, err := s.store.List(ctx, id)
	if err != nil {
		return fmt.Errorf("list the bucket's snapshots: %w", err)
	}
	for _, name := range surplusOf(names) {
		if err := s.store.Delete(ctx, id+"/"+name); err != nil {
			return fmt.Errorf("delete the bucket's oldest snapshot: %w", err)
		}
	}
	return nil
}

// listLocal lists the snapshots on the local disk, and deletes partial files left by a crash.
func (s *Schedule) listLocal() ([]string, error) {
	entries, err := os.ReadDir(s.dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("list the snapshots: %w", err)
	}
	var names []string
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), ".") && strings.Contains(e.Name(), archiveSuffix+"-") {
			if err := os.Remove(filepath.Join(s.dir, e.Name())); err != nil {
				return nil, fmt.Errorf("delete a partial snapshot: %w", err)
			}
			continue
		}
		names = append(names, e.Name())
	}
	return names, nil
}

// Last returns the times of the newest snapshots on the local disk and in the bucket. A zero time
// means that none is known.
func (s *Schedule) Last() (local, bucket time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.local.last, s.bucket.last
}

// Collectors returns the metrics for scheduled snapshots.
func (s *Schedule) Collectors() []prometheus.Collector {
	var out []prometheus.Collector
	for _, p := range []*destination{&s.local, &s.bucket} {
		labels := prometheus.Labels{"place": p.name}
		out = append(out,
			prometheus.NewGaugeFunc(prometheus.GaugeOpts{
				Name: "muster_snapshot_last_success_timestamp_seconds", ConstLabels: labels,
				Help: "Time of the newest scheduled snapshot. 0 if there is none or this node does not take it.",
			}, func() float64 {
				s.mu.Lock()
				defer s.mu.Unlock()
				if p.last.IsZero() {
					return 0
				}
				return float64(p.last.Unix())
			}),
			prometheus.NewCounterFunc(prometheus.CounterOpts{
				Name: "muster_snapshot_failures_total", ConstLabels: labels, Help: "Scheduled snapshots that failed.",
			}, func() float64 {
				s.mu.Lock()
				defer s.mu.Unlock()
				return float64(p.failed)
			}))
	}
	return out
}

func archiveName(at time.Time) string { return at.UTC().Format(archiveStamp) + archiveSuffix }

// archiveTime returns the time in a snapshot's file name, or false if the name is not that of a
// scheduled snapshot.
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

// surplusOf returns the snapshots to delete: all but the newest scheduleKeep.
func surplusOf(names []string) []string {
	own := slices.DeleteFunc(slices.Clone(names), func(name string) bool { _, ok := archiveTime(name); return !ok })
	slices.SortFunc(own, func(a, b string) int { return cmp.Compare(b, a) })
	return own[min(len(own), scheduleKeep):]
}
