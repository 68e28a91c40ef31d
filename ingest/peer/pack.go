package peer

import (
	"fmt"

	"github.com/klauspost/compress/s2"

	"github.com/muster-metrics/muster/ingest/pool"
	"github.com/muster-metrics/muster/ingest/wire"
)

// Frames repeat the labels that the series of a target share, so S2 makes them nine times
// smaller. Compressing costs less processor time than it saves on the connection, where every
// byte is encrypted and copied.

// A receiver announces in the stream's header under readsKey that it reads packed frames.
// Older releases announce nothing and get plain frames.
const (
	readsKey    = "muster-reads"
	readsPacked = "packed"
)

// maxPackedBytes bounds the uncompressed size of packed frames. Nothing else bounds what a few
// compressed bytes may become.
const maxPackedBytes = 128 << 20

// pack compresses frames of a size that is worth it, into a buffer of its own.
func (o *outgoing) pack() {
	if len(o.frames) <= maxCopiedFrames || len(o.frames) > maxPackedBytes {
		return
	}
	to := pool.Get(s2.MaxEncodedLen(len(o.frames)))
	to.B = s2.Encode(to.B[:cap(to.B)], o.frames)
	o.buf.Release()
	o.frames, o.packed, o.buf = to.B, true, to
}

// Size is how many bytes the share takes after Unpack.
func (r *Received) Size() (int64, error) {
	if len(r.Packed) == 0 {
		return int64(len(r.Frames) + len(r.Uncounted)), nil
	}
	n, err := s2.DecodedLen(r.Packed)
	switch {
	case err != nil:
		return 0, fmt.Errorf("%w: packed: %w", wire.ErrFrame, err)
	case n > maxPackedBytes || len(r.Frames) > 0:
		return 0, fmt.Errorf("%w: %d bytes packed beside %d that are not", wire.ErrFrame, n, len(r.Frames))
	}
	return int64(n + len(r.Uncounted)), nil
}

// Unpack decompresses packed frames into Frames. Call Size first: it checks them.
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
		return fmt.Errorf("%w: packed: %w", wire.ErrFrame, err)
	}
	r.Packed = nil
	return nil
}
