package logging

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestAStalledReaderLosesLinesAndBlocksNobody(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, w := io.Pipe()
		q := NewQueue(w)
		const lines = 50_000
		for i := range lines {
			fmt.Fprintf(q, "%099d\n", i)
		}
		require.False(t, q.Close(time.Second))
		go func() { <-q.done; w.Close() }()
		read, err := io.ReadAll(r)
		require.NoError(t, err)
		require.LessOrEqual(t, len(read), 2*maxQueuedBytes)
		require.Equal(t, lines, len(read)/100+int(q.Dropped()))
		require.True(t, bytes.HasPrefix(read, fmt.Appendf(nil, "%099d\n%099d\n", 0, 1)))
	})
}

func TestCloseWritesTheQueuedLines(t *testing.T) {
	var out bytes.Buffer
	q := NewQueue(&out)
	fmt.Fprintln(q, "first")
	fmt.Fprintln(q, "last")
	require.True(t, q.Close(time.Minute))
	fmt.Fprintln(q, "late")
	require.Equal(t, "first\nlast\n", out.String())
}

func newLog(level slog.Level) (*slog.Logger, *Throttle, *bytes.Buffer) {
	out, throttle := new(bytes.Buffer), new(Throttle)
	return slog.New(throttle.Handler(slog.NewTextHandler(out, &slog.HandlerOptions{Level: level, ReplaceAttr: Truncate}))), throttle, out
}

func TestARepeatedMessageIsThrottled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log, throttle, out := newLog(slog.LevelInfo)
		for i := range 1000 {
			log.With("from", i).Warn("refused", "tenant", i)
			log.Warn(fmt.Sprintf("library: port %d failed", i))
			log.Info("tenant changed", "actor", "root")
		}
		log.Error("something else")
		for text, want := range map[string]int{"refused": burst, "library": burst, "tenant changed": 1000, "something else": 1} {
			require.Equal(t, want, strings.Count(out.String(), text), text)
		}
		require.EqualValues(t, 2*(1000-burst), throttle.Suppressed())
		time.Sleep(interval)
		log.Warn("refused")
		require.Contains(t, out.String(), fmt.Sprintf("msg=refused suppressed=%d\n", 1000-burst))
	})
}

func TestDifferentMessagesAreBoundedTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log, throttle, out := newLog(slog.LevelInfo)
		for i := range 2 * maxMessages {
			log.Warn(string(rune('一' + i)))
		}
		require.Equal(t, maxMessages+burst, strings.Count(out.String(), "\n"))
		require.Len(t, throttle.messages, maxMessages+1)
	})
}

func TestDebugLevelIsNotThrottled(t *testing.T) {
	log, _, out := newLog(slog.LevelDebug)
	for range 100 {
		log.Warn("refused")
	}
	require.Equal(t, 100, strings.Count(out.String(), "refused"))
}

func TestLongFieldsAreTruncated(t *testing.T) {
	log, _, out := newLog(slog.LevelInfo)
	long := strings.Repeat("x", 1<<20)
	log.Error(long, "err", errors.New(long), "blocks", []string{long, long})
	require.Less(t, out.Len(), 4*maxValueBytes)
}
