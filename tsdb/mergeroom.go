package tsdb

import "context"

// tightFraction defines tight space: the tenants' directories can grow by less than 1/tightFraction of their size.
const tightFraction = 10

// MakeRoom runs the merges that are due if the tenants' directories are close to Config.MaxBytes, or the free disk space is
// close to reserveBytes. Callers that add many blocks call it in between, because each block has its own index until it is
// merged, and the periodic merges may come after a drop. It waits for running merges and erasures, so the caller must
// have no querier open.
func (s Space) MakeRoom(ctx context.Context, reserveBytes int64) {
	if c := &s.d.cfg; c.MayMerge == nil || !c.MayMerge() || !s.isTight(reserveBytes) {
		return
	}
	for _, t := range s.d.all() {
		select {
		case t.merges.turn <- struct{}{}:
			t.merges.unlock()
		case <-ctx.Done():
			return
		}
	}
	s.d.MergeBlocks(ctx)
}

func (s Space) isTight(reserveBytes int64) bool {
	c := &s.d.cfg
	if c.MaxBytes > 0 { // the periodic measurement may lag by many blocks
		for _, t := range s.d.all() {
			t.measureDisk()
		}
	}
	size, _ := s.measured()
	room := c.Limits.FreeBytes(c.Dir) - reserveBytes
	if c.MaxBytes > 0 {
		room = min(room, c.MaxBytes-size)
	}
	return room < size/tightFraction
}
