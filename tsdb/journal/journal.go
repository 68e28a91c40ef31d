package journal

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"sync"
	"time"

	"github.com/muster-metrics/muster/tsdb/durable"
)

// DirName is the journal's directory, beside the directories of its sources.
const DirName = "journal"

const (
	// roundInterval is the least time between the starts of two rounds while writes overlap. It leaves most of a
	// slow disk's syncs to Raft, and saves CPU time on a fast disk.
	roundInterval   = 10 * time.Millisecond
	defaultMaxBytes = durable.MinFree / 2 // fits into the disk space that a node keeps free
	maxBatchBytes   = 8 << 20             // limits the buffer; an fsync costs little beside so many bytes
)

// Config configures a Journal. Only MaxBytes and Fsync are optional.
type Config struct {
	// Dir contains the directories of the sources.
	Dir string
	// MaxBytes limits the total size of the files, apart from the last 1 MiB of zeros. Default 128 MiB.
	MaxBytes int64
	// Fsync replaces the syncs of the journal's files and of segments, for tests.
	Fsync func(path string) error
	// Pending tracks the disk operations.
	Pending *durable.Pending
	// LastSync returns the time, in Unix milliseconds, before which all writes to the sources were fsynced.
	LastSync func() int64
	// Synced receives the result of each round that had bytes to write.
	Synced func(error)
	// Lost durably records that a source may lack its writes since a result of LastSync. The source is "" if any
	// source may be affected.
	Lost func(source string, since int64, cause error) error
}

// A Journal covers the sources in one directory. It creates no file before the first round.
type Journal struct {
	cfg      Config
	dir      string
	halfFull chan struct{}
	rounds   sync.WaitGroup

	checkpointing chan struct{} // held during a checkpoint

	writing chan struct{} // held during a round; guards the next three fields
	current *file         // the file for the next round, or nil
	number  uint64        // of the newest file
	buffer  []byte

	mu        sync.Mutex
	files     []*file // oldest first
	next      *round  // the round that has not started yet, if any
	notBefore time.Time
	failed    bool // whether a round has failed since the last checkpoint
	closed    bool
}

// A round makes the new bytes of its sources durable.
type round struct {
	covered map[*Source]bool // true if the batch has all of the source's new bytes
	waiters int
	done    chan struct{}
	err     error
}

// New returns an empty journal. Call Open before any source is opened.
func New(cfg Config) *Journal {
	cfg.MaxBytes = cmp.Or(cfg.MaxBytes, defaultMaxBytes)
	return &Journal{
		cfg:           cfg,
		dir:           filepath.Join(cfg.Dir, DirName),
		halfFull:      make(chan struct{}, 1),
		checkpointing: make(chan struct{}, 1),
		writing:       make(chan struct{}, 1),
	}
}

// HalfFull signals that a checkpoint is due before its time.
func (j *Journal) HalfFull() <-chan struct{} { return j.halfFull }

// Commit returns when the bytes that the source's logs had before the call are durable, or when ctx ends.
func (j *Journal) Commit(ctx context.Context, s *Source) error {
	r := j.join(s)
	if r == nil {
		return s.fsync(ctx)
	}
	select {
	case <-r.done:
	case <-ctx.Done():
		return fmt.Errorf("wait for the journal: %w", ctx.Err())
	}
	if !r.covered[s] {
		return s.fsync(ctx)
	}
	return r.err
}

// join adds a source to the next round. It returns nil if no round can cover the source.
func (j *Journal) join(s *Source) *round {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.failed || j.closed || s.durable.Load() == nil {
		return nil
	}
	if j.next == nil {
		r := &round{covered: map[*Source]bool{}, done: make(chan struct{})}
		pause := time.Until(j.notBefore)
		j.rounds.Go(func() {
			time.Sleep(pause)
			j.run(r)
		})
		j.next = r
	}
	j.next.covered[s] = false
	j.next.waiters++
	return j.next
}

func (j *Journal) run(r *round) {
	defer close(r.done)
	j.writing <- struct{}{}
	defer func() { <-j.writing }()
	room := j.begin(r)
	if room <= 0 {
		return
	}
	defer j.cfg.Pending.Begin()()
	batch := append(j.buffer[:0], make([]byte, batchHeaderBytes)...)
	ends := make(map[*Source]*positions, len(r.covered))
	for s := range r.covered {
		longer, end := s.appendNew(batch, room)
		if end != nil {
			batch = longer
			ends[s] = end
			r.covered[s] = true
		}
	}
	j.buffer = batch
	if len(batch) == batchHeaderBytes {
		return
	}
	r.err = j.write(batch)
	if r.err != nil {
		return
	}
	for s, end := range ends {
		s.durable.Store(end)
	}
}

// begin closes a round to further sources, and returns the largest size of its batch. It notes the sources before
// their logs are read, so that Release and Newest overlook no record.
func (j *Journal) begin(r *round) (room int) {
	since := j.cfg.LastSync()
	j.mu.Lock()
	defer j.mu.Unlock()
	j.next = nil
	if r.waiters > 1 { // a pause would only delay a lone writer
		j.notBefore = time.Now().Add(roundInterval)
	}
	if j.failed {
		return 0
	}
	if j.current == nil {
		j.number++
		j.current = newFile(j.dir, j.number, since)
		j.files = append(j.files, j.current)
	}
	for s := range r.covered {
		if !s.closed.Load() {
			j.current.sources[s.name] = s
		}
	}
	free := j.cfg.MaxBytes
	for _, f := range j.files {
		free -= f.size
	}
	return int(min(free, maxBatchBytes))
}

// write appends a batch to the current file and syncs it. After a failure, that file gets no further batch, because
// Linux may drop the data of a failed sync and let a retry succeed.
func (j *Journal) write(batch []byte) error {
	err := j.current.write(batch, j.cfg.Fsync)
	if err != nil {
		err = errors.Join(fmt.Errorf("write the journal: %w", err), j.seal())
		j.mu.Lock()
		j.failed = true
		j.mu.Unlock()
	} else if j.current.size >= j.cfg.MaxBytes/2 {
		select {
		case j.halfFull <- struct{}{}:
		default:
		}
	}
	j.cfg.Synced(err)
	return err
}

// seal makes the next round start a new file. The caller holds the writing lock.
func (j *Journal) seal() error {
	f := j.current
	j.current = nil
	if f == nil || f.out == nil {
		return nil
	}
	return f.out.Close()
}
