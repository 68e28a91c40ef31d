package raftdir

import (
	"errors"
	"fmt"
	"path/filepath"
)

// floorFile names the file that holds the floor: the lowest control state revision that a node may
// publish.
//
// Once a node has reported in its heartbeat that it uses a revision, it must not store samples that
// were routed by an older slot table. If it discarded its Raft log and published older states
// again, a slow sender could start a write using such a table after the table's epochs were closed
// to writes. The floor is therefore written, to a file that is kept, before a log is discarded.
// After a crash:
//
//	floor written      the old log is still present and ends at the floor
//	log moved away     the next start reads the floor and publishes nothing until the
//	                   log fetched from the leader has reached it
//	joined again       the floor is the revision of the join, which is newer than any
//	                   state that this node had. It is written before the certificate,
//	                   without which the node is not a member.
//
// The floor has no effect once the published state is newer.
const floorFile = "floor"

// WriteFloor durably raises the lowest control state revision that may be published from dir. It
// never lowers that limit.
func WriteFloor(dir string, revision uint64) error {
	r, err := OpenRecord(filepath.Join(dir, floorFile))
	if err != nil {
		return err
	}
	return errors.Join(r.Write(revision), r.Close())
}

// ReadFloor returns the lowest revision that may be published from dir, or 0 if none is set.
func ReadFloor(dir string) (uint64, error) {
	r, err := OpenRecord(filepath.Join(dir, floorFile))
	if err != nil {
		return 0, fmt.Errorf("read the revision floor: %w", err)
	}
	return r.Revision(), r.Close()
}
