package door

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"strings"
	"sync"
	"time"
)

const (
	refusalEvery = 10 * time.Second // minimum interval between log lines for the same peer, protocol and reason
	maxRefusals  = 64               // distinct refusals tracked; any further refusals share one rate limit
	maxReason    = 512              // maximum length of a logged reason in bytes; part of it may come from the peer's certificate
)

// refusals logs refused connections with their reason. A client that retries a thousand times per
// second causes one line every ten seconds, which includes the number of attempts.
type refusals struct {
	log  *slog.Logger
	mu   sync.Mutex
	seen map[refusalKey]*refusal
}

type refusalKey struct{ host, protocol, reason string }

type refusal struct {
	last    time.Time
	skipped int
}

func newRefusals(log *slog.Logger) *refusals {
	return &refusals{log: log, seen: map[refusalKey]*refusal{}}
}

func (r *refusals) report(now time.Time, from net.Addr, protocol string, reason error) {
	host := hostOf(from)
	text := reason.Error()
	text = strings.ToValidUTF8(text[:min(len(text), maxReason)], "?")
	skipped, ok := r.due(now, refusalKey{host, protocol, text})
	if !ok {
		return
	}
	args := []any{"from", from.String(), "protocol", protocol, "reason", text}
	if skipped > 0 {
		args = append(args, "more_since_last", skipped)
	}
	level := slog.LevelWarn
	if errors.Is(reason, ErrNoIdentity) { // expected, because members dial a node while it is still joining
		level = slog.LevelInfo
	}
	r.log.Log(context.Background(), level, "connection refused on member port", args...)
}

// due reports whether a refusal may be logged now, and how many were suppressed since the last log
// line.
func (r *refusals) due(now time.Time, key refusalKey) (skipped int, ok bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	entry := r.seen[key]
	if entry == nil && len(r.seen) >= maxRefusals {
		for k, e := range r.seen {
			if now.Sub(e.last) >= refusalEvery {
				delete(r.seen, k)
			}
		}
		if len(r.seen) >= maxRefusals {
			key = refusalKey{}
			entry = r.seen[key]
		}
	}
	if entry == nil {
		r.seen[key] = &refusal{last: now}
		return 0, true
	}
	if now.Sub(entry.last) < refusalEvery {
		entry.skipped++
		return 0, false
	}
	skipped, entry.last, entry.skipped = entry.skipped, now, 0
	return skipped, true
}
