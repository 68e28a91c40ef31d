package tsdb

import (
	"context"
	"time"
)

// reclaimPolls is how often Reclaim checks for the space, normally once per second. It allows for several drops.
const reclaimPolls = 30

// rewriteMargin returns the part of the margin between dropping blocks and refusing samples that the files in
// Config.RewriteDir may use. A small rewrite therefore costs no block.
func (s Space) rewriteMargin() int64 {
	if s.d.cfg.RewriteDir == "" {
		return 0
	}
	return max(s.d.cfg.MinFree, 0) / 4
}

// SpareForRewrite is like Spare, for files in Config.RewriteDir.
func (s Space) SpareForRewrite() int64 { return s.Spare() + s.rewriteMargin() }

// Reclaimable estimates the bytes of the uploaded blocks and temporary files, from the last measurement.
func (s Space) Reclaimable() int64 {
	bytes := s.temporaryBytes()
	for _, t := range s.d.all() {
		if u := t.disk.last.Load(); u != nil {
			bytes += u.UploadedBytes
		}
	}
	return bytes
}

// Reclaim adds to the Shortage until the given number of bytes is spare, and waits for the resulting drops. It returns
// at once if too few blocks may be dropped. The caller must check SpareForRewrite afterwards.
func (s Space) Reclaim(ctx context.Context, bytes int64) {
	if s.d.cfg.Bucket == nil || !s.canSpare(bytes) {
		return
	}
	wanted := bytes + bytes/8 // writes continue meanwhile
	s.d.reclaiming.Add(wanted)
	defer s.d.reclaiming.Add(-wanted)
	for i := 0; i < reclaimPolls && s.SpareForRewrite() < bytes; i++ {
		select {
		case <-ctx.Done():
			return
		case <-time.After(max(time.Second, s.d.cfg.MinInterval)):
		}
	}
}

// canSpare reports whether drops can make the given number of bytes spare.
func (s Space) canSpare(bytes int64) bool {
	missing := bytes - s.SpareForRewrite() - s.temporaryBytes()
	for _, t := range s.d.all() {
		for _, b := range t.archive.filter(t.mayReclaim) {
			if missing <= 0 {
				return true
			}
			missing -= bytesBelow(t.archive.path(b))
		}
	}
	return missing <= 0
}

func (s Space) temporaryBytes() int64 {
	if s.d.cfg.TemporaryBytes == nil {
		return 0
	}
	return s.d.cfg.TemporaryBytes()
}
