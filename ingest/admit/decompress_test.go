package admit

import (
	"bytes"
	stdgzip "compress/gzip"
	"context"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	gosnappy "github.com/golang/snappy"
	"github.com/klauspost/compress/snappy"
	"github.com/klauspost/compress/zstd"

	"github.com/muster-metrics/muster/ingest/pool"
	"github.com/muster-metrics/muster/ingest/wire"
	"github.com/muster-metrics/muster/ingest/writetest"
)

// framesOfBody estimates the size of a remote write 1.0 body's series once they are encoded for the
// replicas.
func framesOfBody(body int64) int64 { return body + body/16 }

// newAdmission returns an Admission that decodes bodies of up to limit bytes.
func newAdmission(limit int64) *Admission {
	cfg := Config{MaxDecodedBytes: limit, InflightBytes: 4 * limit}.WithDefaults()
	return New(cfg, slog.New(slog.DiscardHandler), nil)
}

// decoded decompresses a body and checks that all its memory is released.
func decoded(t testing.TB, i *Admission, c Compression, raw []byte) ([]byte, error) {
	t.Helper()
	body := pool.Get(len(raw))
	body.B = append(body.B, raw...)
	defer body.Release()
	plain, memory, err := i.Decode(context.Background(), tenantID, c, framesOfBody, body)
	defer func() {
		if memory != nil {
			memory.Release()
		}
		if inside, _ := i.Decoded.Usage(); inside != 0 {
			t.Fatal("a body that is done with is still admitted")
		}
	}()
	if err != nil {
		if plain != nil {
			t.Fatal("a body and an error")
		}
		return nil, err
	}
	defer plain.Release()
	return bytes.Clone(plain.B), nil
}

// streamed compresses with zstd's streaming encoder, so that the frame does not declare its size.
func streamed(t testing.TB, raw []byte) []byte {
	t.Helper()
	var b bytes.Buffer
	w, err := zstd.NewWriter(&b, zstd.WithEncoderConcurrency(1))
	if err != nil {
		t.Fatal(err)
	}
	for part := range slices.Chunk(raw, 10_000) {
		if _, err := w.Write(part); err != nil {
			t.Fatal(err)
		}
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

func TestDecompress(t *testing.T) {
	i := newAdmission(4 << 20)
	noise := make([]byte, 100_000)
	for k := range noise {
		noise[k] = byte(rand.Uint32())
	}
	real, _ := writetest.Realistic(0, 2000, time.Now().UnixMilli()).Marshal()
	for name, raw := range map[string][]byte{
		"nothing": {}, "a byte": {7}, "noise": noise, "a request": real, "zeros": make([]byte, 4<<20),
	} {
		for kind, c := range map[string]struct {
			compression Compression
			body        []byte
		}{
			"snappy":             {SnappyBlock, snappy.Encode(nil, raw)},
			"snappy, unnamed":    {Unnamed, snappy.Encode(nil, raw)},
			"identity":           {Identity, raw},
			"gzip":               {Gzipped, writetest.Gzip(t, raw)},
			"zstd":               {Zstandard, writetest.Zstd(t, raw)},
			"zstd of a stream":   {Zstandard, streamed(t, raw)},
			"two members":        {Gzipped, append(writetest.Gzip(t, raw[:len(raw)/2]), writetest.Gzip(t, raw[len(raw)/2:])...)},
			"two frames of zstd": {Zstandard, append(writetest.Zstd(t, raw[:len(raw)/2]), writetest.Zstd(t, raw[len(raw)/2:])...)},
		} {
			got, err := decoded(t, i, c.compression, c.body)
			if err != nil || !bytes.Equal(got, raw) {
				t.Errorf("%s in %s: %d bytes of %d, %v", name, kind, len(got), len(raw), err)
			}
		}
	}
}

func TestStatedLengthIsNotTrusted(t *testing.T) {
	const limit = 1 << 20
	i := newAdmission(limit)
	plain := bytes.Repeat([]byte("up 1\n"), 1000)
	short := writetest.Gzip(t, plain) // this body's gzip trailer is forged to declare a decompressed size of one byte
	binary.LittleEndian.PutUint32(short[len(short)-4:], 1)
	long := writetest.Gzip(t, plain)
	binary.LittleEndian.PutUint32(long[len(long)-4:], 1<<32-1)
	for name, c := range map[string]struct {
		compression Compression
		body        []byte
		status      int
	}{
		"snappy beyond the limit":       {SnappyBlock, binary.AppendUvarint(nil, limit+1), http.StatusRequestEntityTooLarge},
		"snappy of nothing":             {SnappyBlock, binary.AppendUvarint(nil, limit), http.StatusBadRequest},
		"snappy, cut":                   {SnappyBlock, snappy.Encode(nil, plain)[:20], http.StatusBadRequest},
		"no snappy":                     {SnappyBlock, bytes.Repeat([]byte{0xff}, 20), http.StatusBadRequest},
		"zstd beyond the limit":         {Zstandard, writetest.Zstd(t, make([]byte, limit+1)), http.StatusRequestEntityTooLarge},
		"zstd of a stream, beyond it":   {Zstandard, streamed(t, make([]byte, limit+1)), http.StatusRequestEntityTooLarge},
		"zstd that says more":           {Zstandard, []byte{0x28, 0xb5, 0x2f, 0xfd, 0xa0, 0, 0, 0x10, 0, 0x0b, 0, 0, 7}, http.StatusBadRequest},
		"zstd, cut":                     {Zstandard, writetest.Zstd(t, plain)[:20], http.StatusBadRequest},
		"no zstd":                       {Zstandard, plain, http.StatusBadRequest},
		"zstd with a gigabyte's window": {Zstandard, []byte{0x28, 0xb5, 0x2f, 0xfd, 0, 20 << 3, 1, 0, 0}, http.StatusBadRequest},
		"gzip beyond the limit":         {Gzipped, writetest.Gzip(t, make([]byte, limit+1)), http.StatusRequestEntityTooLarge},
		"gzip that says less":           {Gzipped, short, http.StatusBadRequest},
		"gzip that says more":           {Gzipped, long, http.StatusBadRequest},
		"gzip, cut":                     {Gzipped, writetest.Gzip(t, plain)[:20], http.StatusBadRequest},
		"no gzip":                       {Gzipped, plain, http.StatusBadRequest},
		"plain beyond the limit":        {Identity, make([]byte, limit+1), http.StatusRequestEntityTooLarge},
	} {
		_, err := decoded(t, i, c.compression, c.body)
		if err == nil || statusOf(err) != c.status {
			t.Errorf("%s: %v, want %d", name, err, c.status)
		}
	}
}

// A body reserves its actual decompressed size, not the maximum possible size. Otherwise a few
// small bodies would block all other requests.
func TestBodyReservesItsDecodedSize(t *testing.T) {
	raw, _ := writetest.Realistic(0, 2000, time.Now().UnixMilli()).Marshal()
	for name, c := range map[string]struct {
		compression Compression
		body        []byte
	}{"snappy": {SnappyBlock, snappy.Encode(nil, raw)}, "zstd": {Zstandard, writetest.Zstd(t, raw)}, "gzip": {Gzipped, writetest.Gzip(t, raw)}} {
		_, room, _, err := decodedSize(c.compression, c.body, 128<<20)
		if err != nil || room != int64(len(raw)) {
			t.Errorf("%s: room for %d bytes, want %d: %v", name, room, len(raw), err)
		}
	}
}

// The idle series of one exporter compress by a factor of several hundred. Such bodies must be
// accepted up to the size limit, and must never be decoded beyond their reservation.
func TestEvenBodyIsDecodedWithinItsReservation(t *testing.T) {
	i := newAdmission(8 << 20)
	raw := bytes.Repeat([]byte("kafka_topic_partition_under_replicated_partition 0\n"), 8<<20/52)
	for name, c := range map[string]struct {
		compression Compression
		body        []byte
	}{"zstd": {Zstandard, writetest.Zstd(t, raw)}, "zstd of a stream": {Zstandard, streamed(t, raw)}, "gzip": {Gzipped, writetest.Gzip(t, raw)}} {
		if ratio := len(raw) / len(c.body); ratio < 200 {
			t.Fatalf("%s: only %d : 1", name, ratio)
		}
		body := pool.Get(len(c.body))
		body.B = append(body.B, c.body...)
		plain, memory, err := i.Decode(context.Background(), tenantID, c.compression, framesOfBody, body)
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		if !bytes.Equal(plain.B, raw) || memory.Size() < int64(len(raw)) {
			t.Errorf("%s: %d of %d bytes with a reservation of %d", name, len(plain.B), len(raw), memory.Size())
		}
		plain.Release()
		memory.Release()
		body.Release()
	}
}

func BenchmarkDecode(b *testing.B) {
	pool.PoisonReleased.Store(false)
	defer pool.PoisonReleased.Store(true)
	raw, _ := writetest.Realistic(0, 2000, time.Now().UnixMilli()).Marshal()
	i := newAdmission(16 << 20)
	for _, c := range []struct {
		name        string
		compression Compression
		body        []byte
	}{{"snappy", SnappyBlock, snappy.Encode(nil, raw)}, {"zstd", Zstandard, writetest.Zstd(b, raw)}, {"gzip", Gzipped, writetest.Gzip(b, raw)}} {
		b.Run(c.name, func(b *testing.B) {
			body := pool.Get(len(c.body))
			body.B = append(body.B, c.body...)
			defer body.Release()
			b.ReportAllocs()
			for b.Loop() {
				plain, memory, err := i.Decode(context.Background(), tenantID, c.compression, framesOfBody, body)
				if err != nil {
					b.Fatal(err)
				}
				plain.Release()
				memory.Release()
			}
			b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/2000, "ns/sample")
		})
	}
}

// statusOf returns the HTTP status for an error.
func statusOf(err error) int {
	var r Error
	switch {
	case errors.As(err, &r):
		return r.Status
	case errors.Is(err, wire.ErrFraming):
		return http.StatusBadRequest
	}
	return http.StatusServiceUnavailable
}

// agree compares our decoder with a reference decoder. Within the size limits, both must accept the
// same bodies and return the same bytes.
func agree(t *testing.T, i *Admission, c Compression, raw []byte, oracle func(raw []byte) ([]byte, error), more bool) {
	t.Helper()
	limit := int(i.cfg.MaxDecodedBytes)
	got, err := decoded(t, i, c, raw)
	want, oracleErr := oracle(raw)
	var r Error
	switch {
	case errors.As(err, &r) && r.Status == http.StatusRequestEntityTooLarge:
		if oracleErr == nil && len(want) <= limit && c != SnappyBlock {
			t.Fatalf("%d bytes of %d are too many: %v", len(want), limit, err)
		}
	case err != nil && !errors.Is(err, wire.ErrFraming):
		t.Fatalf("an unexpected error: %v", err)
	case err != nil && oracleErr == nil:
		t.Fatalf("refused %q, which becomes %d bytes: %v", raw, len(want), err)
	case err == nil && errors.Is(oracleErr, errTruncated) && bytes.Equal(got, want):
	case err == nil && oracleErr != nil && !more:
		t.Fatalf("took %q: %v", raw, oracleErr)
	case err == nil && oracleErr == nil && !bytes.Equal(got, want):
		t.Fatalf("got %q, want %q", got, want)
	case len(got) > limit:
		t.Fatalf("%d bytes", len(got))
	}
}

// fuzzLimit is the maximum decompressed size in the fuzz targets. oracleLimit is the maximum for
// the reference decoder; it is larger because our decoder may read slightly beyond the data that it
// returns.
const (
	fuzzLimit   = 1 << 20
	oracleLimit = 4 << 20
)

// unpoisoned disables buffer poisoning until the returned function is called, because overwriting
// half a megabyte per body would take most of the fuzzing time. Reading another body's bytes still
// fails the test.
func unpoisoned() (again func()) {
	pool.PoisonReleased.Store(false)
	return func() { pool.PoisonReleased.Store(true) }
}

func FuzzSnappy(f *testing.F) {
	f.Add(snappy.Encode(nil, []byte("hello hello hello hello")))
	f.Add(binary.AppendUvarint(nil, 1<<20))
	i, room := newAdmission(fuzzLimit), make([]byte, oracleLimit)
	oracle := func(raw []byte) ([]byte, error) {
		if _, n := binary.Uvarint(raw); n > 5 {
			return nil, gosnappy.ErrCorrupt // snappy's reference implementation rejects a length prefix that is too long for 32 bits
		}
		if n, err := gosnappy.DecodedLen(raw); err != nil || n > len(room) {
			return nil, errors.Join(err, io.ErrShortBuffer)
		}
		return gosnappy.Decode(room, raw)
	}
	f.Fuzz(func(t *testing.T, raw []byte) {
		// Our decoder also accepts S2, a more compact extension of snappy.
		agree(t, i, SnappyBlock, raw, oracle, true)
	})
}

// FuzzGunzip decodes each body both unchanged and with corrected checksums. Without the correction,
// nearly every mutation would be rejected for its checksum alone.
func FuzzGunzip(f *testing.F) {
	f.Add(writetest.Gzip(f, []byte("hello hello hello hello")))
	f.Add(append(writetest.Gzip(f, nil), writetest.Gzip(f, make([]byte, 40_000))...)) // a seed whose content is larger than the deflate window
	defer unpoisoned()()
	i, r, room := newAdmission(fuzzLimit), new(stdgzip.Reader), make([]byte, 32<<10)
	var out bytes.Buffer
	oracle := func(raw []byte) ([]byte, error) {
		out.Reset()
		err := gunzipped(r, raw, &out)
		return out.Bytes(), err
	}
	f.Fuzz(func(t *testing.T, raw []byte) {
		agree(t, i, Gzipped, raw, oracle, false)
		if summed, changed := withSums(r, raw, room); changed {
			agree(t, i, Gzipped, summed, oracle, false)
		}
	})
}

// gunzipped decodes a body with the standard library, one gzip member at a time. It rejects the
// flags that RFC 1952 reserves, which the library ignores.
func gunzipped(r *stdgzip.Reader, raw []byte, all *bytes.Buffer) error {
	from := bytes.NewReader(raw)
	for first := true; ; first = false {
		start := len(raw) - from.Len()
		switch err := r.Reset(from); {
		case err != nil && first:
			return err
		case errors.Is(err, io.ErrUnexpectedEOF):
			return errTruncated
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
			return err
		case raw[start+3]>>5 != 0:
			return stdgzip.ErrHeader
		}
		r.Multistream(false)
		_, err := all.ReadFrom(io.LimitReader(r, int64(oracleLimit-all.Len())))
		if errors.Is(err, io.ErrUnexpectedEOF) {
			return errTruncated
		}
		if err != nil || all.Len() == oracleLimit {
			return err
		}
	}
}

// withSums returns a gzip body with correct checksums and lengths.
func withSums(r *stdgzip.Reader, raw, room []byte) (_ []byte, changed bool) {
	raw = bytes.Clone(raw)
	from := bytes.NewReader(raw)
	for r.Reset(from) == nil {
		r.Multistream(false)
		sum := crc32.NewIEEE()
		n, err := io.CopyBuffer(sum, io.LimitReader(r, oracleLimit), room)
		if errors.Is(err, stdgzip.ErrChecksum) {
			end := raw[len(raw)-from.Len()-8:]
			binary.LittleEndian.PutUint32(end, sum.Sum32())
			binary.LittleEndian.PutUint32(end[4:], uint32(n))
			changed, err = true, nil
		}
		if err != nil || n == oracleLimit {
			break
		}
	}
	return raw, changed
}

// errTruncated means that a body is truncated. Our decoder does not detect truncation within the header
// of a subsequent gzip member.
var errTruncated = errors.New("cut")

// FuzzZstd compares decoding into a buffer of known size with decoding as a stream.
func FuzzZstd(f *testing.F) {
	f.Add(writetest.Zstd(f, []byte("hello hello hello hello")))
	f.Add(streamed(f, bytes.Repeat([]byte("abc"), 1000)))
	f.Add(append(writetest.Zstd(f, []byte("a")), writetest.Zstd(f, make([]byte, 40_000))...))
	// Omit the checksum, which almost every mutation would invalidate.
	w, err := zstd.NewWriter(nil, zstd.WithEncoderCRC(false), zstd.WithEncoderConcurrency(1))
	if err != nil {
		f.Fatal(err)
	}
	defer w.Close()
	words := []byte(strings.Repeat("__name__ up job node instance ", 8) + "le 0.5 le 1 quantile 0.99 code 200 method GET")
	f.Add(w.EncodeAll(words, nil))
	f.Add(w.EncodeAll(slices.Concat(words, words[7:99], []byte("another end"), words), nil))
	i := newAdmission(fuzzLimit)
	r, err := zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(maxWindow))
	if err != nil {
		f.Fatal(err)
	}
	defer r.Close()
	defer unpoisoned()()
	var out bytes.Buffer
	oracle := func(raw []byte) ([]byte, error) {
		if err := r.Reset(iotest.OneByteReader(bytes.NewReader(raw))); err != nil {
			return nil, err
		}
		out.Reset()
		_, err := out.ReadFrom(io.LimitReader(r, oracleLimit))
		return out.Bytes(), err
	}
	f.Fuzz(func(t *testing.T, raw []byte) { agree(t, i, Zstandard, raw, oracle, false) })
}
