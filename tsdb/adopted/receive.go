package adopted

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/oklog/ulid/v2"

	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/durable"
	"github.com/muster-metrics/muster/tsdb/pace"
)

var (
	// ErrReceiving says that the block is being received already.
	ErrReceiving = errors.New("the block is being received already")
	// ErrCorrupt says that the block that arrived is not the one that was offered. It was
	// removed.
	ErrCorrupt = errors.New("the block arrived corrupt")
	// ErrBadOffer says that what was offered cannot be a block.
	ErrBadOffer = errors.New("the offer is not that of a block")
)

// A Transfer is a block that is being received.
type Transfer struct {
	s     *Stores
	store StoreID
	key   tsdb.Key
	id    ulid.ULID
	files []blockdir.File
	dir   string // of the complete block

	open *os.File
	at   int             // the index of the open file; -1: none is
	got  []blockdir.File // what has arrived of each file
	// Blocks arrive as fast as the network allows, and nobody waits for them.
	throttle pace.Throttle
}

// Receive begins to receive a block. If it is complete already, there is no Transfer.
func (s *Stores) Receive(store StoreID, key tsdb.Key, id ulid.ULID, files []blockdir.File) (t *Transfer, complete bool, err error) {
	if !key.Valid() {
		return nil, false, fmt.Errorf("%w: tenant %q", ErrBadOffer, key.Tenant)
	}
	if err := blockdir.CheckFiles(files); err != nil {
		return nil, false, fmt.Errorf("%w: %w", ErrBadOffer, err)
	}
	dir := filepath.Join(s.Path(store, key), id.String())
	if complete, err = s.reserve(store, key, id, dir); err != nil || complete {
		return nil, complete, err
	}
	t = &Transfer{s: s, store: store, key: key, id: id, files: files, dir: dir, at: -1, got: make([]blockdir.File, len(files))}
	if err := t.begin(); err != nil {
		return nil, false, errors.Join(fmt.Errorf("receive block %s: %w", id, err), t.Close())
	}
	return t, false, nil
}

// reserve allows one transfer for a block that is not complete. It does not wait for the
// disk, because queries wait for the same lock.
func (s *Stores) reserve(id StoreID, key tsdb.Key, block ulid.ULID, dir string) (complete bool, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch of := s.stores[id]; {
	case s.closed:
		return false, fmt.Errorf("receive block %s: %w", block, tsdb.ErrNotReady)
	case of != nil && of.has(key, block):
		return true, nil
	case s.receiving[dir]:
		return false, ErrReceiving
	case of == nil:
		s.stores[id] = newStore()
	}
	s.receiving[dir] = true
	return false, nil
}

// begin makes an empty directory for the block. An earlier transfer may have left half of it.
func (t *Transfer) begin() error {
	if err := os.RemoveAll(t.part()); err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Join(t.part(), "chunks"), 0o700); err != nil {
		return err
	}
	need := t.s.cfg.MinFree
	for _, f := range t.files {
		need += f.Size
	}
	if err := t.s.cfg.CheckSpace(t.part(), need); err != nil {
		return fmt.Errorf("%w: the block needs %d bytes", err, need)
	}
	return nil
}

func (t *Transfer) part() string { return t.dir + partSuffix }

// Write appends a piece to a file. The files come one after the other.
func (t *Transfer) Write(file int, offset int64, piece []byte) error {
	if file < 0 || file >= len(t.files) || offset+int64(len(piece)) > t.files[file].Size {
		return fmt.Errorf("%w: piece of file %d at %d, %d bytes", ErrBadOffer, file, offset, len(piece))
	}
	got := &t.got[file]
	if offset != got.Size {
		return fmt.Errorf("%w: %s continues at %d, not at %d", ErrBadOffer, t.files[file].Path, got.Size, offset)
	}
	if t.at != file {
		if err := t.openFile(file); err != nil {
			return err
		}
	}
	t.throttle.Wait()
	if _, err := t.open.Write(piece); err != nil {
		return fmt.Errorf("write %s: %w", t.files[file].Path, err)
	}
	got.Path, got.Size, got.Checksum = t.files[file].Path, got.Size+int64(len(piece)), blockdir.AddChecksum(got.Checksum, piece)
	return nil
}

func (t *Transfer) openFile(file int) error {
	if err := t.closeFile(); err != nil {
		return err
	}
	if err := t.s.cfg.CheckSpace(t.part(), t.s.cfg.MinFree); err != nil {
		return err
	}
	f, err := os.OpenFile(filepath.Join(t.part(), filepath.FromSlash(t.files[file].Path)), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	t.open, t.at = f, file
	return nil
}

// closeFile syncs and closes the open file, if there is one.
func (t *Transfer) closeFile() error {
	if t.open == nil {
		return nil
	}
	err := errors.Join(t.open.Sync(), t.open.Close())
	t.open, t.at = nil, -1
	return err
}

// Finish compares what has arrived with the offer, and renames the block to its final name. A
// block that differs is not kept (ErrCorrupt): the sender sends it again.
//
// After a crash before the rename the block is sent again; after a crash behind it the block is
// complete.
func (t *Transfer) Finish() error {
	if err := t.closeFile(); err != nil {
		return err
	}
	for i, f := range t.files {
		if t.got[i] != f {
			return fmt.Errorf("%w: %s has %d bytes with checksum %08x, not %d with %08x", ErrCorrupt, f.Path, t.got[i].Size, t.got[i].Checksum, f.Size, f.Checksum)
		}
	}
	t.s.changing.Lock()
	defer t.s.changing.Unlock()
	for _, dir := range []string{filepath.Join(t.part(), "chunks"), t.part()} {
		if err := durable.Sync(dir); err != nil {
			return err
		}
	}
	if err := os.Rename(t.part(), t.dir); err != nil {
		return err
	}
	for dir := filepath.Dir(t.dir); len(dir) >= len(t.s.cfg.Dir); dir = filepath.Dir(dir) {
		if err := durable.Sync(dir); err != nil {
			return err
		}
	}
	b, err := blockdir.Probe(t.dir, t.id)
	if err != nil {
		return errors.Join(fmt.Errorf("%w: %w", ErrCorrupt, err), durable.RemoveDir(t.dir))
	}
	if !t.s.add(t.store, t.key, b) {
		return errors.Join(fmt.Errorf("receive block %s: its store was dropped: %w", t.id, tsdb.ErrNotReady), os.RemoveAll(t.dir))
	}
	return nil
}

// add lists a complete block, unless its store was dropped.
func (s *Stores) add(id StoreID, key tsdb.Key, b blockdir.Block) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	of := s.stores[id]
	if of != nil {
		of.put(key, b)
	}
	return of != nil
}

// Close ends the transfer. Another one begins again.
func (t *Transfer) Close() error {
	err := t.closeFile()
	t.s.mu.Lock()
	defer t.s.mu.Unlock()
	delete(t.s.receiving, t.dir)
	return err
}
