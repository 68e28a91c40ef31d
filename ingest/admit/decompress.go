package admit

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"sync"

	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/snappy"
	"github.com/klauspost/compress/zstd"

	"github.com/muster-metrics/muster/ingest/pool"
	"github.com/muster-metrics/muster/ingest/wire"
)

// Compression is how a body is compressed.
type Compression uint8

// The compressions.
const (
	// Unnamed means that there is no Content-Encoding. Senders older than the specification
	// mean snappy, HTTP means no compression.
	Unnamed Compression = iota
	Identity
	SnappyBlock
	Gzipped
	Zstandard
)

// Compressions are those that are taken, by their Content-Encoding.
var Compressions = map[string]Compression{
	"": Unnamed, "identity": Identity, "snappy": SnappyBlock, "gzip": Gzipped, "zstd": Zstandard,
}

const (
	// snappyRatio is the best ratio that snappy can reach: a copy of 64 bytes takes three.
	snappyRatio = 22
	// gzipRatio is that of gzip: a copy of 258 bytes takes two bits.
	gzipRatio = 1032
	// zstdRatio is that of zstd: a block of equal bytes takes four.
	zstdRatio = zstdBlock / 4
	// usualRatio is the estimate for a body of unknown length; most become less.
	usualRatio = 16
	// smallBody is a size that every body may become, whatever its ratio.
	smallBody = 64 << 10
	// maxWindow is the largest zstd window that is accepted, which is the default maximum of
	// the zstd command. It takes no memory, because the output serves as the window.
	maxWindow = 128 << 20
	// zstdBlock is the largest decompressed size of a zstd block.
	zstdBlock = 128 << 10
)

// errLongerThanStated means that a body becomes more bytes than it says.
var errLongerThanStated = errors.New("body is longer than it says")

// decodedSize returns how many bytes a body says it becomes, or an estimate, and the most that it
// may become if that is wrong. It decompresses nothing. If a body of unnamed compression cannot be
// snappy, it counts as uncompressed.
func decodedSize(c Compression, body []byte, limit int64) (_ Compression, room, most int64, err error) {
	n := int64(len(body))
	switch c {
	case Unnamed:
		if room, err = snappyRoom(body); err != nil || room > limit {
			c, room, err = Identity, n, nil
		}
		most = room
	case Identity:
		room, most = n, n
	case SnappyBlock:
		room, err = snappyRoom(body)
		most = room
	case Gzipped:
		most = min(limit, n*gzipRatio+smallBody)
		if n >= 4 { // the trailer has the low 32 bits of the length
			room = int64(binary.LittleEndian.Uint32(body[n-4:]))
		}
		return c, min(room, most), most, nil
	case Zstandard:
		most = min(limit, n*zstdRatio+smallBody)
		room = zstdRoom(body, most)
	}
	switch {
	case err != nil:
		return c, 0, 0, fmt.Errorf("%w: %w", wire.ErrFraming, err)
	case room > limit:
		return c, 0, 0, TooLarge("decoded body", limit)
	case c == SnappyBlock && room > n*snappyRatio+smallBody, c == Zstandard && room > most:
		return c, 0, 0, fmt.Errorf("%w: %d compressed bytes cannot become %d", wire.ErrFraming, n, room)
	}
	return c, min(room, most), most, nil
}

func snappyRoom(body []byte) (int64, error) {
	n, err := snappy.DecodedLen(body)
	return int64(n), err
}

// zstdRoom is the decompressed size of the first frame, or an estimate if the frame does not
// say it, as frames made of a stream do not.
func zstdRoom(body []byte, most int64) int64 {
	var h zstd.Header
	if err := h.Decode(body); err != nil || !h.HasFCS { // the decoder will report errors
		return min(estimatedSize(body), most)
	}
	return int64(min(h.FrameContentSize, 1<<62))
}

func estimatedSize(body []byte) int64 { return int64(len(body))*usualRatio + smallBody }

// decompress returns at most room bytes, or errLongerThanStated. The result may be the body
// itself.
func decompress(c Compression, body *pool.Buffer, room int) (*pool.Buffer, error) {
	switch c {
	case Identity:
		return body.Retain(), nil
	case Gzipped:
		return gunzip(body.B, room)
	}
	var plain *pool.Buffer
	var b []byte
	var err error
	if c == Zstandard {
		plain = pool.Get(room + 2*zstdBlock)
		b, err = unzstd(plain.B, body.B, room)
	} else {
		plain = pool.Get(room)
		b, err = snappy.Decode(plain.B[:cap(plain.B)], body.B)
	}
	switch {
	case err == nil && len(b) > 0 && &b[0] == &plain.B[:1][0]:
		plain.B = plain.B[:len(b)]
		return plain, nil
	case err == nil: // the decoder has allocated a larger slice
		plain.B = append(plain.B[:0], b...)
		return plain, nil
	case c == Unnamed:
		plain.Release()
		return body.Retain(), nil
	default:
		plain.Release()
		return nil, err
	}
}

// gunzipper is a pooled gzip reader and its input.
type gunzipper struct {
	from bytes.Reader
	gzip gzip.Reader
}

var gunzippers = sync.Pool{New: func() any { return &gunzipper{} }}

func gunzip(body []byte, room int) (*pool.Buffer, error) {
	g := gunzippers.Get().(*gunzipper)
	defer gunzippers.Put(g)
	g.from.Reset(body)
	defer g.from.Reset(nil) // the body is reused
	if err := g.gzip.Reset(&g.from); err != nil {
		return nil, err
	}
	plain := pool.Get(room + 1 + bytes.MinRead)
	b := bytes.NewBuffer(plain.B)
	_, err := b.ReadFrom(io.LimitReader(&g.gzip, int64(room)+1))
	plain.B = b.Bytes()
	if err == nil && len(plain.B) > room {
		err = errLongerThanStated
	}
	if err != nil {
		plain.Release()
		return nil, err
	}
	return plain, nil
}

// zstdDecoder is shared, and decodes several bodies at a time. It is made at the start, because its channel
// would otherwise belong to the virtual clock of the first test that uses it.
var zstdDecoder, errZstdOptions = zstd.NewReader(nil, zstd.WithDecoderConcurrency(0), zstd.WithDecodeAllCapLimit(true), zstd.WithDecoderMaxWindow(maxWindow))

// unzstd decodes into dst, which must have room for two blocks more than room. The decoder
// reports a lack of room like a damaged block, unless a whole block fits.
func unzstd(dst, body []byte, room int) ([]byte, error) {
	if errZstdOptions != nil {
		return nil, errZstdOptions
	}
	b, err := zstdDecoder.DecodeAll(body, dst[:0:room+2*zstdBlock])
	if errors.Is(err, zstd.ErrDecoderSizeExceeded) || len(b) > room {
		return nil, errLongerThanStated
	}
	return b, err
}
