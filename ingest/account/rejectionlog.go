package account

import (
	"context"
	"log/slog"
	"net/http"
	"strings"
	"sync"
	"time"
)

const (
	// rejectionLogInterval is the minimum interval between log lines for one tenant and kind of
	// refusal. A misconfigured sender causes several refusals per second.
	rejectionLogInterval = time.Minute
	// maxRejections limits the number of entries for refusals that have not been logged yet.
	maxRejections = 20_000
	// maxExcerpt limits the bytes of a response that are logged, because a response may quote the
	// sender's input.
	maxExcerpt = 200
)

// rejectionLog logs why writes are refused. It logs the first refusal immediately, then one line
// per minute for each tenant and kind, with the counts since the previous line.
type rejectionLog struct {
	log *slog.Logger

	mu      sync.Mutex
	pending map[rejectionKey]*rejection

	history refusalHistory // recent refusals, shown to the tenants' owners
}

// rejectionKey identifies the refusals that are summarized in one log line. Its tenant is "" if the
// tenant does not exist, because a sender can make up any name.
type rejectionKey struct{ tenant, kind string }

// rejection accumulates the refusals of one tenant and kind that have not been logged yet.
type rejection struct {
	loggedAt          time.Time // when the last line was written
	status            int
	requests, samples int
	example           string
}

// add records a refused write for the log. The sample count is 0 if the samples were not counted.
func (c *rejectionLog) add(tenant, kind string, status, samples int, example string) {
	now := time.Now()
	c.mu.Lock()
	of := rejectionKey{tenant, kind}
	one := c.pending[of]
	first := one == nil
	if first {
		if len(c.pending) >= maxRejections {
			c.mu.Unlock()
			return
		}
		one = &rejection{}
		if c.pending == nil {
			c.pending = map[rejectionKey]*rejection{}
		}
		c.pending[of] = one
	}
	one.status, one.requests, one.samples, one.example = status, one.requests+1, one.samples+samples, example
	var line rejection
	if due := first || now.Sub(one.loggedAt) >= rejectionLogInterval; due {
		line = one.take(now)
	}
	c.mu.Unlock()
	c.write(of, line)
}

// take returns the accumulated refusals and resets them.
func (c *rejection) take(now time.Time) rejection {
	line := *c
	*c = rejection{loggedAt: now}
	return line
}

// write logs one summary of refused writes. It logs nothing if no request was refused.
func (c *rejectionLog) write(of rejectionKey, line rejection) {
	if line.requests == 0 {
		return
	}
	level := slog.LevelInfo // a 4xx error is only informational here, because the sender has to fix it
	if line.status >= http.StatusInternalServerError {
		level = slog.LevelWarn
	}
	c.log.Log(context.Background(), level, "writes refused", "tenant", of.tenant, "kind", of.kind, "status", line.status,
		"requests", line.requests, "samples", line.samples, "example", line.example)
}

// sweep logs the accumulated refusals whose logging interval has passed, and drops the entries that
// have had no new refusals.
func (c *rejectionLog) sweep() {
	now := time.Now()
	due := map[rejectionKey]rejection{}
	c.mu.Lock()
	for of, one := range c.pending {
		switch {
		case now.Sub(one.loggedAt) < rejectionLogInterval:
		case one.requests == 0:
			delete(c.pending, of)
		default:
			due[of] = one.take(now)
		}
	}
	c.mu.Unlock()
	for of, line := range due {
		c.write(of, line)
	}
	c.history.sweep(now.Add(-refusalAge))
}

// refusalKinds maps an HTTP status to the reason for which a whole request is refused.
var refusalKinds = map[int]string{
	http.StatusBadRequest:            "malformed",
	http.StatusUnauthorized:          "no credential",
	http.StatusForbidden:             "tenant",
	http.StatusNotFound:              "unknown path",
	http.StatusRequestEntityTooLarge: "too large",
	http.StatusUnsupportedMediaType:  "form that is not taken",
	http.StatusTooManyRequests:       "rate",
	http.StatusServiceUnavailable:    "not ready or overloaded",
}

// Excerpt truncates a text for logging and removes invalid UTF-8.
func Excerpt(text string) string {
	text = strings.TrimSpace(text)
	if len(text) > maxExcerpt {
		text = text[:maxExcerpt] + "…"
	}
	return strings.ToValidUTF8(text, "")
}
