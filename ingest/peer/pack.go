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

// maxPackedBytes limits the decompressed size of a compressed share, which could otherwise expand
// without bound.
const maxPackedBytes = 128 << 20

// A Packer remembers the encoded series that were compressed last, so that a share is compressed
// only once if it goes to several peers. The zero value is ready to use. It is not safe for
// concurrent use.
type Packer struct {
	frames []byte
	source *pool.Buffer // holds frames, so that their address identifies them
	packed *pool.Buffer
}

// pack returns a new reference to the compressed form of frames, which point into source. It
// returns nil if they are too small to benefit or too large.
func (p *Packer) pack(frames []byte, source *pool.Buffer) *pool.Buffer {
	if len(frames) <= maxCopiedFrames || len(frames) > maxPackedBytes {
		return nil
	}
	if len(frames) != len(p.frames) || &frames[0] != &p.frames[0] {
		p.Release()
		// The result is copied to a buffer of its own size, because it may stay queued for long.
		room := pool.Get(s2.MaxEncodedLen(len(frames)))
		defer room.Release()
		packed := s2.Encode(room.B[:cap(room.B)], frames)
		p.frames, p.source, p.packed = frames, source.Retain(), pool.Get(len(packed))
		p.packed.B = append(p.packed.B, packed...)
	}
	return p.packed.Retain()
}

// Release returns the Packer's buffers to the pool. The Packer can be used again.
func (p *Packer) Release() {
	if p.packed != nil {
		p.source.Release()
		p.packed.Release()
	}
	*p = Packer{}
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
