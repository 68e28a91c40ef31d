package admit

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"time"

	"github.com/muster-metrics/muster/ingest/gate"
	"github.com/muster-metrics/muster/ingest/pool"
)

// Error refuses a request with an HTTP status before anything is stored.
type Error struct {
	Status int
	text   string
}

// Error implements error.
func (r Error) Error() string { return r.text }

// Refusef returns an Error with the given HTTP status and a formatted message.
func Refusef(status int, format string, args ...any) error {
	return Error{status, fmt.Sprintf(format, args...)}
}

// readAtMost reads a body of at most limit bytes. It preallocates at most a megabyte, whatever
// length the sender declares.
func readAtMost(r io.Reader, length, limit int64) (*pool.Buffer, error) {
	room := int64(1 << 20)
	if length >= 0 {
		room = min(length, room)
	}
	buf := pool.Get(int(room) + bytes.MinRead)
	b := bytes.NewBuffer(buf.B)
	_, err := b.ReadFrom(io.LimitReader(r, limit+1))
	buf.B = b.Bytes()
	if err == nil && int64(len(buf.B)) > limit {
		err = TooLarge("request body", limit)
	} else if err != nil {
		err = bodyError(err)
	}
	if err != nil {
		buf.Release()
		return nil, err
	}
	return buf, nil
}

// bodyError converts a read error to the error for the response. Timeouts and overload are
// retryable.
func bodyError(err error) error {
	switch {
	case errors.Is(err, gate.ErrOverloaded):
		return err
	case errors.Is(err, os.ErrDeadlineExceeded):
		return Refusef(http.StatusServiceUnavailable, "timed out reading the request body")
	default:
		return Refusef(http.StatusBadRequest, "cannot read the request body: %v", err)
	}
}

// LimitBodyTime sets a deadline for reading the body, so that a slow sender cannot hold its memory
// reservation indefinitely. Call the returned function to clear the deadline once the body has been
// read. If it was not read completely, leave the deadline in place, because the server drains the
// rest before it responds.
func (a *Admission) LimitBodyTime(w http.ResponseWriter) (lift func()) {
	c := http.NewResponseController(w)
	if c.SetReadDeadline(time.Now().Add(a.cfg.BodyTimeout)) != nil {
		return func() {} // test recorders do not support deadlines
	}
	return func() { _ = c.SetReadDeadline(time.Time{}) }
}

// ReadBody reserves memory for a request body and reads it. Without a Content-Length, it reserves
// memory in steps as the body arrives.
func (a *Admission) ReadBody(r *http.Request, tenant string, limit int64) (*pool.Buffer, *gate.Reservation, error) {
	if err := a.Memory.RefusesWritesOf(tenant); err != nil {
		return nil, nil, err
	}
	length := r.ContentLength
	if length < 0 {
		length = min(admitStep, limit)
	}
	memory, err := a.Incoming.Reserve(r.Context(), tenant, length)
	if err != nil {
		return nil, nil, err
	}
	var from io.Reader = r.Body
	if r.ContentLength < 0 {
		from = &admittedReader{from: r.Body, memory: memory, limit: limit}
	}
	body, err := readAtMost(from, r.ContentLength, limit)
	if err != nil {
		memory.Release()
		return nil, nil, err
	}
	return body, memory, nil
}

// admitStep is the number of bytes reserved at a time for a body of unknown length.
const admitStep = 1 << 20

// admittedReader reads a body of unknown length and reserves its bytes as they arrive.
type admittedReader struct {
	from   io.Reader
	memory *gate.Reservation
	read   int64
	limit  int64 // maximum body size; no memory is reserved beyond it
}

func (p *admittedReader) Read(b []byte) (int, error) {
	n, err := p.from.Read(b)
	p.read += int64(n)
	for size := p.memory.Size(); size < min(p.read, p.limit); size = p.memory.Size() {
		if err := p.memory.Grow(min(admitStep, p.limit-size)); err != nil {
			return 0, err
		}
	}
	return n, err
}

// Decode reserves memory for the decompressed body and its encoded series, then decompresses the
// body. The frames callback estimates the size of the encoded series from the size of the body. The
// returned buffer may be the input buffer itself.
//
// The first reservation uses the size that the compressed body declares. If that size is wrong or
// missing, Decode reserves four times as much and starts over, until the body fits or exceeds the
// limit.
func (a *Admission) Decode(ctx context.Context, tenant string, c Compression, frames func(int64) int64, body *pool.Buffer) (*pool.Buffer, *gate.Reservation, error) {
	c, room, most, err := decodedSize(c, body.B, a.cfg.MaxDecodedBytes)
	if err != nil {
		return nil, nil, err
	}
	for {
		memory, err := a.Decoded.Reserve(ctx, tenant, room+frames(room))
		if err != nil {
			return nil, nil, err
		}
		plain, err := a.decompressOnCore(ctx, tenant, c, body, int(room))
		if err == nil {
			return plain, memory, nil
		}
		memory.Release()
		switch {
		case errors.Is(err, gate.ErrOverloaded):
			return nil, nil, err
		case !errors.Is(err, errLongerThanStated):
			return nil, nil, malformed(c, body.B)
		case room >= most:
			return nil, nil, TooLarge("decoded body", most)
		}
		room = min(max(4*room, estimatedSize(body.B)), most)
	}
}

// decompressOnCore waits for a CPU reservation and decompresses a body.
func (a *Admission) decompressOnCore(ctx context.Context, tenant string, c Compression, body *pool.Buffer, size int) (*pool.Buffer, error) {
	core, err := a.Cores.Reserve(ctx, tenant, 1)
	if err != nil {
		return nil, err
	}
	defer core.Release()
	return decompress(c, body, size)
}

// TooLarge returns the 413 error for an object that exceeds a size limit in bytes.
func TooLarge(what string, limit int64) error {
	return Refusef(http.StatusRequestEntityTooLarge, "%s is larger than %d bytes", what, limit)
}
