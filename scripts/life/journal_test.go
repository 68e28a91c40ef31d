package life

import (
	"bytes"
	"context"
	"flag"
	"fmt"
	"log/slog"
	"os"
	"runtime/debug"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/muster-metrics/muster/cluster/timing"
	"github.com/muster-metrics/muster/cmd/muster/server/logging"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/ship/listing"
)

var logFlag = flag.Bool("logs", false, "print the timeline and the logs of all nodes while the test runs")

const (
	// timelineLength is the number of recent simulation events that are printed when the test
	// fails.
	timelineLength = 50
	// maxLinesPerHour limits the log output of each node, even during faults.
	maxLinesPerHour = 2000
	// maxStall is how long the virtual clock may stand still, in real time.
	maxStall = 5 * time.Minute
)

// journal records the timeline of a run and reports its failures.
type journal struct {
	test  *testing.T
	ticks atomic.Int64 // minutes elapsed on the virtual clock
	// These count the log lines about work in the bucket. Unlike metrics, they survive restarts.
	nodeCompactions, nodeErasures, nodeSweeps atomic.Int64
	// localMerges counts the log lines about merged local blocks, and packedMerges those with a packed output.
	localMerges, packedMerges atomic.Int64

	lock        sync.Mutex
	timeline    []string
	notes       int
	busiestHour int // highest number of lines that any node logged in one hour
}

func (j *journal) begin(t *testing.T) {
	j.test = t
	go timing.Every(t.Context(), time.Minute, func() { j.ticks.Add(1) })
}

// watchClock crashes the process with all stack traces if the virtual clock stops advancing. That
// happens when a goroutine waits for a mutex whose holder waits for a timer. Call it outside the
// synctest bubble.
func (j *journal) watchClock() (stop func()) {
	ctx, stop := context.WithCancel(context.Background())
	last := int64(-1)
	go timing.Every(ctx, maxStall, func() {
		now := j.ticks.Load()
		if now == last {
			debug.SetTraceback("all")
			panic("the virtual clock has stopped advancing")
		}
		last = now
	})
	return stop
}

// age formats a time as the day of the simulation and the time of day.
func age(t time.Time) string {
	return fmt.Sprintf("day %d %s", 1+t.Sub(testkit.Epoch.Truncate(day))/day, t.UTC().Format(time.TimeOnly))
}

// note adds an event to the timeline that is printed if the test fails.
func (j *journal) note(format string, args ...any) {
	j.observe(format, args...)
	j.lock.Lock()
	defer j.lock.Unlock()
	j.notes++
}

// observe is like note for other goroutines than the test's. It does not count the event.
func (j *journal) observe(format string, args ...any) {
	line := age(time.Now()) + "  " + fmt.Sprintf(format, args...)
	if *logFlag {
		fmt.Println("==", line)
	}
	j.lock.Lock()
	defer j.lock.Unlock()
	j.timeline = append(j.timeline[max(len(j.timeline)-timelineLength, 0):], line)
}

// fail marks the test as failed and prints the recent events. Only the first failure is reported.
// Any goroutine may call it.
func (j *journal) fail(format string, args ...any) {
	j.lock.Lock()
	defer j.lock.Unlock()
	if !j.test.Failed() {
		j.test.Errorf("seed %d:\n%s\n%s  FAILED: %.4000s", *seedFlag, strings.Join(j.timeline, "\n"), age(time.Now()), fmt.Sprintf(format, args...))
	}
}

// stopIfFailed ends the test after a failure. Only the test's own goroutine may call it.
func (j *journal) stopIfFailed() {
	if j.test.Failed() {
		j.test.FailNow()
	}
}

// nodeLog counts the log lines of one process.
type nodeLog struct {
	journal *journal
	node    string
	killed  atomic.Bool // whether the node was killed and its goroutines are only shutting down

	hour  time.Time
	lines int
}

func (j *journal) newLog(node string) *nodeLog { return &nodeLog{journal: j, node: node} }

func (l *nodeLog) logger() *slog.Logger {
	return slog.New(new(logging.Throttle).Handler(slog.NewTextHandler(l, nil)))
}

// noteBucketWork counts a log line of history: manage. No action damages the bucket, so a node must never report a
// damaged replacement.
func (l *nodeLog) noteBucketWork(line []byte) {
	switch {
	case bytes.Contains(line, []byte("compacted blocks in the bucket")):
		l.journal.nodeCompactions.Add(1)
	case bytes.Contains(line, []byte("erased deleted series from blocks in the bucket")):
		l.journal.nodeErasures.Add(1)
	case bytes.Contains(line, []byte("deleted blocks from the bucket")):
		l.journal.nodeSweeps.Add(1)
	case bytes.Contains(line, []byte(listing.ErrBadReplacement.Error())):
		l.journal.fail("%s reports a damaged replacement: %s", l.node, line)
	}
}

// Write counts one log line. The slog handler never calls it concurrently.
func (l *nodeLog) Write(line []byte) (int, error) {
	if l.killed.Load() {
		return len(line), nil
	}
	if *logFlag {
		fmt.Fprintf(os.Stdout, "%s %s", l.node, line)
	}
	l.noteBucketWork(line)
	l.noteMerge(line)
	if hour := time.Now().Truncate(time.Hour); !hour.Equal(l.hour) {
		l.hour, l.lines = hour, 0
	}
	if l.lines++; l.lines > maxLinesPerHour {
		l.journal.fail("%s has logged more than %d lines in an hour, last: %s", l.node, maxLinesPerHour, line)
	}
	l.journal.lock.Lock()
	defer l.journal.lock.Unlock()
	l.journal.busiestHour = max(l.journal.busiestHour, l.lines)
	return len(line), nil
}
