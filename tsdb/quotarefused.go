package tsdb

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/prometheus/prometheus/storage"

	"github.com/muster-metrics/muster/tsdb/durable"
)

// The WAL does not tell refused series from admitted series. A replica that counted both after a restart would have no
// room for the established series that it has missed, and these would be refused while another replica is down. Closing
// therefore lists the refused series, and the next opening consumes the list. After a crash at any other time there is
// no list, and all series count until they are refused again or leave the head.

const ringKeyBytes = 8

func (e *engine) refusedPath() string { return filepath.Join(e.dir, "refused-series.bin") }

// refusedKeys returns the encoded ring keys of the refused series.
func (c *seriesCounter) refusedKeys() (keys []byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, s := range c.uncounted {
		if s.isRefused {
			keys = binary.LittleEndian.AppendUint64(keys, s.at.key)
		}
	}
	return keys
}

// saveRefused lists the refused series of a closed engine, if it has any.
func (e *engine) saveRefused() {
	keys := e.counter.refusedKeys()
	if len(keys) == 0 || e.loss.err() != nil {
		return
	}
	if err := durable.WriteFile(e.refusedPath(), keys); err != nil {
		e.cfg.Log.Warn("failed to list refused series, the series limit will count them", "tenant", e.key.Tenant, "err", err)
	}
}

// restoreRefused uncounts the series that saveRefused has listed, and removes the list. No append may run concurrently.
func (e *engine) restoreRefused(ctx context.Context) error {
	keys, err := os.ReadFile(e.refusedPath())
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	if err := errors.Join(os.Remove(e.refusedPath()), durable.Sync(e.dir)); err != nil { // an outdated list would uncount admitted series
		return err
	}
	listed := map[uint64]bool{}
	for key := range slices.Chunk(keys[:len(keys)-len(keys)%ringKeyBytes], ringKeyBytes) {
		listed[binary.LittleEndian.Uint64(key)] = true
	}
	ix, err := e.db.Head().Index()
	if err != nil {
		return fmt.Errorf("open head index: %w", err)
	}
	defer ix.Close()
	var refs []storage.SeriesRef
	err = walkHead(ctx, ix, 0, func(ref storage.SeriesRef, hash uint64) {
		if listed[e.counter.keyOf(hash)] {
			refs = append(refs, ref)
		}
	})
	if err != nil {
		return err
	}
	return e.uncountAll(refs, true)
}
