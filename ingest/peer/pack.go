package peer

import (
	"fmt"

	"github.com/klauspost/compress/s2"

	"github.com/muster-metrics/muster/ingest/pool"
	"github.com/muster-metrics/muster/ingest/wire"
)

// The encoded series of a share repeat the labels that the series of a scrape target have in
// common, so S2 compresses them by a factor of nine. Compression costs less CPU time than it saves
// on the connection, where every byte is encrypted and copied.

// A receiver advertises its support for compressed shares with this key and value in the gRPC
// stream's header. Older releases send no such header and get uncompressed shares.
const (
	readsKey    = "muster-reads"
	readsPacked = "packed"
)

// maxPackedBytes limits the decompressed size of a compressed share, which could otherwise expand
// without bound.
const maxPackedBytes = 128 << 20

// pack compresses a share's encoded series into a new buffer, unless they are too small to benefit
// or too large.
func (o *outgoing) pack() {
	if len(o.frames) <= maxCopiedFrames || len(o.frames) > maxPackedBytes {
		return
	}
	to := pool.Get(s2.MaxEncodedLen(len(o.frames)))
	to.B = s2.Encode(to.B[:cap(to.B)], o.frames)
	o.buf.Release()
	o.frames, o.packed, o.buf = to.B, true, to
}

// Size returns the size of the share in bytes after Unpack.
func (r *Received) Size() (int64, error) {
	if len(r.Packed) == 0 {
		return int64(len(r.Frames) + len(r.Uncounted)), nil
	}
	n, err := s2.DecodedLen(r.Packed)
	switch {
	case err != nil:
		return 0, fmt.Errorf("%w: invalid compressed frames: %w", wire.ErrFrame, err)
	case n > maxPackedBytes || len(r.Frames) > 0:
		return 0, fmt.Errorf("%w: compressed frames (%d bytes decoded) are too large or mixed with uncompressed frames (%d bytes)", wire.ErrFrame, n, len(r.Frames))
	}
	return int64(n + len(r.Uncounted)), nil
}

// Unpack decompresses a share's encoded series into the Frames field. Call Size first, which
// validates their size.
func (r *Received) Unpack() error {
	if len(r.Packed) == 0 {
		return nil
	}
	n, err := s2.DecodedLen(r.Packed)
	if err != nil {
		return err
	}
	r.unpacked = pool.Get(n)
	r.Frames, err = s2.Decode(r.unpacked.B[:n], r.Packed)
	if err != nil {
		return fmt.Errorf("%w: invalid compressed frames: %w", wire.ErrFrame, err)
	}
	r.Packed = nil
	return nil
}
