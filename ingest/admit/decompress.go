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

// Compression is the compression format of a request body.
type Compression uint8

// The supported compression formats.
const (
	// Unnamed means that the request has no Content-Encoding. For senders that predate the remote
	// write specification this means snappy; in HTTP it means no compression.
	Unnamed Compression = iota
	Identity
	SnappyBlock
	Gzipped
	Zstandard
)

// Compressions maps each supported Content-Encoding to its format.
var Compressions = map[string]Compression{
	"": Unnamed, "identity": Identity, "snappy": SnappyBlock, "gzip": Gzipped, "zstd": Zstandard,
}

// DetectCompression returns Gzipped or Zstandard if a body starts with that format's magic bytes, and otherwise
// Identity. It is for text, because curl sends a compressed file without a Content-Encoding.
func DetectCompression(body []byte) Compression {
	switch {
	case bytes.HasPrefix(body, []byte("\x1f\x8b")):
		return Gzipped
	case bytes.HasPrefix(body, []byte("\x28\xb5\x2f\xfd")):
		return Zstandard
	}
	return Identity
}

var encodingNames = map[Compression]string{SnappyBlock: "snappy's block format", Gzipped: "gzip", Zstandard: "zstd"}

// malformed returns the error for a body that cannot be decompressed.
func malformed(c Compression, body []byte) error {
	return fmt.Errorf("%w: want %s, but the body is damaged or has another format; it begins with %.20q", wire.ErrFraming, encodingNames[c], body)
}

const (
	// snappyRatio is the maximum compression ratio of snappy: a 64-byte copy is encoded in three
	// bytes.
	snappyRatio = 22
	// gzipRatio is the maximum compression ratio of gzip: a 258-byte copy is encoded in two bits.
	gzipRatio = 1032
	// zstdRatio is the maximum compression ratio of zstd: a block of identical bytes is encoded in
	// four bytes.
	zstdRatio = zstdBlock / 4
	// usualRatio is the compression ratio assumed for a body that does not declare its decompressed
	// size. Most bodies have a lower ratio.
	usualRatio = 16
	// smallBody is the decompressed size that is allowed regardless of the compression ratio.
	smallBody = 64 << 10
	// maxWindow is the largest accepted zstd window, which is the default maximum of the zstd
	// command. It needs no extra memory, because the output buffer serves as the window.
	maxWindow = 128 << 20
	// zstdBlock is the largest decompressed size of a zstd block.
	zstdBlock = 128 << 10
)

// errLongerThanStated means that a body decompresses to more bytes than it declares.
var errLongerThanStated = errors.New("decompressed body is longer than its declared size")

// decodedSize returns the decompressed size that a body declares, or an estimate, and an upper
// bound in case that size is wrong. It does not decompress anything. A body without a
// Content-Encoding that cannot be snappy is treated as uncompressed.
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
		if n >= 4 { // the gzip trailer holds the low 32 bits of the decompressed size
			room = int64(binary.LittleEndian.Uint32(body[n-4:]))
		}
		return c, min(room, most), most, nil
	case Zstandard:
		most = min(limit, n*zstdRatio+smallBody)
		room = zstdRoom(body, most)
	}
	switch {
	case err != nil:
		return c, 0, 0, malformed(c, body)
	case room > limit:
		return c, 0, 0, TooLarge("decoded body", limit)
	case c == SnappyBlock && room > n*snappyRatio+smallBody, c == Zstandard && room > most:
		return c, 0, 0, malformed(c, body)
	}
	return c, min(room, most), most, nil
}

func snappyRoom(body []byte) (int64, error) {
	n, err := snappy.DecodedLen(body)
	return int64(n), err
}

// zstdRoom returns the decompressed size of the first zstd frame, or an estimate if the frame does
// not declare it, as with streaming encoders.
func zstdRoom(body []byte, most int64) int64 {
	var h zstd.Header
	if err := h.Decode(body); err != nil || !h.HasFCS { // use an estimate if the header is invalid too; decompression reports that error later
		return min(estimatedSize(body), most)
	}
	return int64(min(h.FrameContentSize, 1<<62))
}

func estimatedSize(body []byte) int64 { return int64(len(body))*usualRatio + smallBody }

// decompress decompresses a body, or returns errLongerThanStated if the result would exceed the
// given number of bytes. The returned buffer may be the input buffer itself.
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
	case err == nil: // the decoder did not use the pooled buffer, so copy its output there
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
	defer g.from.Reset(nil) // drops the reference to the pooled body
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

// zstdDecoder is shared by all requests and decodes several bodies concurrently. It is created at
// startup, because its channel would otherwise belong to the synctest bubble of the first test that
// uses it.
var zstdDecoder, errZstdOptions = zstd.NewReader(nil, zstd.WithDecoderConcurrency(0), zstd.WithDecodeAllCapLimit(true), zstd.WithDecoderMaxWindow(maxWindow))

// unzstd decompresses a zstd body into dst, whose capacity must exceed the allowed output size by
// two zstd blocks. Unless a whole block fits, the decoder reports insufficient space as a corrupt
// block.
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
