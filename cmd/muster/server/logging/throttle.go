package logging

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"
)

const (
	// Each log message may be logged `burst` times in a row, and then once per `interval`.
	burst    = 10
	interval = 10 * time.Second
	// maxMessages is the maximum number of messages with their own rate limit. Additional messages
	// share one limit.
	maxMessages = 1024
	// maxValueBytes limits the length of a log message and of each field. It is large enough for a
	// stack trace.
	maxValueBytes = 8 << 10
	// actorKey is the log field that marks a committed control state change. These lines form the
	// audit log and are never suppressed.
	actorKey = "actor"
)

// Throttle rate-limits each log message, regardless of its fields. The next line logged for a
// message reports the number of omitted lines in the `suppressed` field. The zero value is ready to
// use.
type Throttle struct {
	suppressed atomic.Uint64

	mu       sync.Mutex
	messages map[string]*message
}

type message struct {
	limit      *rate.Limiter
	suppressed int
}

// Handler returns a handler that throttles records before passing them to next. Nothing is
// suppressed if next has debug logging enabled.
func (t *Throttle) Handler(next slog.Handler) slog.Handler {
	if next.Enabled(context.Background(), slog.LevelDebug) {
		return next
	}
	return throttled{next, t}
}

// Suppressed returns the total number of suppressed log lines.
func (t *Throttle) Suppressed() uint64 { return t.suppressed.Load() }

// allow reports whether a message may be logged now, and how many times it was suppressed since it
// was last logged.
func (t *Throttle) allow(text string, now time.Time) (suppressed int, ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.messages == nil {
		t.messages = map[string]*message{}
	}
	if t.messages[text] == nil && len(t.messages) >= maxMessages {
		maps.DeleteFunc(t.messages, func(_ string, m *message) bool { return m.limit.TokensAt(now) >= burst })
		if len(t.messages) >= maxMessages {
			text = ""
		}
	}
	m := t.messages[text]
	if m == nil {
		m = &message{limit: rate.NewLimiter(rate.Every(interval), burst)}
		t.messages[text] = m
	}
	if !m.limit.AllowN(now, 1) {
		m.suppressed++
		t.suppressed.Add(1)
		return 0, false
	}
	suppressed, m.suppressed = m.suppressed, 0
	return suppressed, true
}

type throttled struct {
	slog.Handler
	throttle *Throttle
}

func (h throttled) Handle(ctx context.Context, r slog.Record) error {
	audit := false
	r.Attrs(func(a slog.Attr) bool {
		audit = a.Key == actorKey
		return !audit
	})
	if !audit {
		suppressed, ok := h.throttle.allow(messageKey(r.Message), time.Now())
		if !ok {
			return nil
		}
		if suppressed > 0 {
			r = r.Clone()
			r.AddAttrs(slog.Int("suppressed", suppressed))
		}
	}
	return h.Handler.Handle(ctx, r)
}

func (h throttled) WithAttrs(attrs []slog.Attr) slog.Handler {
	return throttled{h.Handler.WithAttrs(attrs), h.throttle}
}

func (h throttled) WithGroup(name string) slog.Handler {
	return throttled{h.Handler.WithGroup(name), h.throttle}
}

// messageKey returns the rate limiting key of a message: its first 80 bytes without digits, because
// libraries embed addresses and counts in their messages.
func messageKey(text string) string {
	const maxKeyBytes = 80
	return strings.Map(func(r rune) rune {
		if '0' <= r && r <= '9' {
			return -1
		}
		return r
	}, text[:min(len(text), maxKeyBytes)])
}

// Truncate shortens long log messages and fields. Use it as slog.HandlerOptions.ReplaceAttr.
func Truncate(_ []string, a slog.Attr) slog.Attr {
	if kind := a.Value.Kind(); kind != slog.KindString && kind != slog.KindAny {
		return a
	}
	if text := a.Value.String(); len(text) > maxValueBytes {
		return slog.String(a.Key, fmt.Sprintf("%s… (%d bytes)", strings.ToValidUTF8(text[:maxValueBytes], ""), len(text)))
	}
	return a
}
