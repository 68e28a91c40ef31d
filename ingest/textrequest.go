package ingest

import (
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/muster-metrics/muster/ingest/admit"
	"github.com/muster-metrics/muster/ingest/promtext"
	"github.com/muster-metrics/muster/ingest/wire"
)

// textBodyFormat returns the format of a request in Prometheus' text format or OpenMetrics. It
// accepts nearly every content type, because curl and HTTP libraries label any body as a form.
func textBodyFormat(h http.Header) (bodyFormat, error) {
	m := bodyFormat{protocol: textFormat, text: &promtext.Options{}}
	kind, _, _ := strings.Cut(strings.ToLower(h.Get("Content-Type")), ";")
	switch kind = strings.TrimSpace(kind); {
	case strings.HasPrefix(kind, "multipart/"):
		return m, unsupported("unsupported content type %.80q: send the file as the body, with curl's --data-binary instead of -F", kind)
	case strings.HasSuffix(kind, "protobuf"):
		return m, unsupported("unsupported content type %.80q: want Prometheus' text format or OpenMetrics; send remote write to /api/v1/receive", kind)
	}
	m.text.OpenMetrics = kind == "application/openmetrics-text"
	named := strings.ToLower(strings.TrimSpace(strings.Join(h.Values("Content-Encoding"), ", ")))
	compression, ok := admit.Compressions[named]
	if !ok || compression == admit.SnappyBlock {
		return m, unsupported("unsupported content encoding %q: want gzip, zstd or none", named)
	}
	m.compression = compression
	return m, nil
}

// layText converts a decompressed text body. The parser first uses the part of the request's reservation that the
// series of ordinary lines leave, because a large request cannot reserve more.
func layText(body []byte, o promtext.Options, lim wire.Limits, b *wire.Batch) error {
	spare := layoutSlack + len(body)
	grow := lim.Grow
	lim.Grow = func(n int) (int, error) {
		if n > spare {
			return grow(n)
		}
		spare -= n
		return n, nil
	}
	return promtext.Lay(body, o, lim, b)
}

// maxClockStep is the largest backward step of the cluster's time across which an arrivalClock keeps its order.
const maxClockStep = time.Minute

// An arrivalClock provides the timestamp for lines that have none. A request gets a later timestamp than all requests
// that were answered before it began. The zero value is ready to use.
type arrivalClock struct {
	mu   sync.Mutex
	used int64 // the latest timestamp of a decoded request, in Unix milliseconds
}

// next returns a timestamp. If the current millisecond is used, it waits for the next, so that timestamps cannot run
// ahead of the clock.
func (c *arrivalClock) next(now time.Time) int64 {
	c.mu.Lock()
	used := c.used
	c.mu.Unlock()
	ahead := time.UnixMilli(used + 1).Sub(now)
	if ahead <= 0 || ahead > maxClockStep {
		return now.UnixMilli()
	}
	time.Sleep(min(ahead, time.Millisecond))
	return used + 1
}

// use records that a request has lines with a result of next.
func (c *arrivalClock) use(at int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if at > c.used || c.used-at > maxClockStep.Milliseconds() {
		c.used = at
	}
}
