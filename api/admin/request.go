package admin

import (
	"bytes"
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"crypto/sha512"
	"encoding/binary"
	"encoding/hex"
	"io"
	"net/http"
	"strings"
	"time"
)

// requestHeader carries the ID of a change: 32 hex digits or a UUID. A client that received no
// response can retry with the same ID: for ten minutes, the change is applied only once and the
// first response is repeated. A request without an ID is assigned one, which is returned in the
// response.
const requestHeader = "Muster-Request-Id"

// requestKey identifies a request. Requests with equal keys are retries of the same request.
type requestKey struct {
	id     []byte
	digest uint64
}

type requestKeyKey struct{}

// readRequest reads the request's ID and its entire body, and leaves the body readable again.
func readRequest(r *http.Request) (requestKey, *http.Request, error) {
	var a requestKey
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return a, r, bodyError(err)
	}
	r.Body = io.NopCloser(bytes.NewReader(body))
	if a.id, err = requestID(r.Header.Get(requestHeader)); err != nil {
		return a, r, err
	}
	a.digest = digestOf(r, body)
	return a, r.WithContext(context.WithValue(r.Context(), requestKeyKey{}, a)), nil
}

func requestID(text string) ([]byte, error) {
	const size = 16
	if text == "" {
		id := make([]byte, size)
		_, _ = rand.Read(id) // crypto/rand.Read never fails
		return id, nil
	}
	id, err := hex.DecodeString(strings.ReplaceAll(text, "-", ""))
	if err != nil || len(id) != size {
		return nil, bad(requestHeader, "%s %q: want 32 hex digits, or a UUID", requestHeader, shorten(text))
	}
	return id, nil
}

// digestOf hashes the parts of a request that define the change, which excludes the timeout
// parameter. The digest is never 0.
func digestOf(r *http.Request, body []byte) uint64 {
	q := r.URL.Query()
	q.Del("timeout")
	h := sha256.New()
	for _, part := range []string{r.Method, r.URL.EscapedPath(), q.Encode(), r.Header.Get("If-Match"), r.Header.Get("If-None-Match"), string(body)} {
		var size [8]byte
		binary.BigEndian.PutUint64(size[:], uint64(len(part)))
		h.Write(size[:])
		h.Write([]byte(part))
	}
	return binary.BigEndian.Uint64(h.Sum(nil)) | 1
}

// secretReader returns the source of random bytes for a token that the request creates. A retry
// handled by the same process gets the same bytes, so its response contains the token that the
// first attempt stored.
func (a *api) secretReader(r *http.Request) io.Reader {
	ask, ok := r.Context().Value(requestKeyKey{}).(requestKey)
	if !ok {
		return rand.Reader
	}
	h := hmac.New(sha512.New, a.key)
	h.Write(binary.BigEndian.AppendUint64(bytes.Clone(ask.id), ask.digest))
	return bytes.NewReader(h.Sum(nil)) // a SHA-512 sum has more bytes than a token needs
}

// maxTimeout is the maximum value of the `timeout` parameter.
const maxTimeout = 2 * time.Minute

// timeoutOf returns how long a change may wait for a leader: the `timeout` parameter if given,
// otherwise Config.ChangeTimeout.
func (a *api) timeoutOf(r *http.Request) (time.Duration, error) {
	text := r.URL.Query().Get("timeout")
	if text == "" {
		return a.cfg.ChangeTimeout, nil
	}
	s := duration(text)
	ms, err := (&s).milliseconds("timeout")
	if err != nil {
		return 0, err
	}
	d := time.Duration(*ms) * time.Millisecond
	if d <= 0 || d > maxTimeout {
		return 0, bad("timeout", "timeout %q: want more than 0 and at most %v", shorten(text), maxTimeout)
	}
	return d, nil
}
