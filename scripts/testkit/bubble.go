package testkit

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"os"
	"regexp"
	"runtime"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/muster-metrics/muster/cluster/network"
	"github.com/muster-metrics/muster/scripts/testkit/memnet"
)

// Epoch is the initial time of the virtual clock in every synctest bubble. It is in the past, so
// that files, which get their times from the real clock, are ahead of it whenever a test runs.
var Epoch = time.Date(2026, 12, 18, 0, 7, 0, 0, time.UTC)

// World is the environment of a test that runs on the virtual clock: a network and a directory.
type World struct {
	*memnet.Net
	// Dir is a temporary directory with a short path. Unix sockets under it are simulated in
	// memory.
	Dir string
	// Client is an HTTP client for the in-memory network. http.DefaultClient must not be used in a
	// bubble.
	Client *http.Client
}

var worlds sync.Map // maps *testing.T to *World

// WorldOf returns the World of a test that Bubble runs, or nil for a test on the real clock.
func WorldOf(t testing.TB) *World {
	if w, ok := worlds.Load(t); ok {
		return w.(*World)
	}
	return nil
}

// Bubble runs a test in a testing/synctest bubble, whose clock advances only when all of its
// goroutines are blocked. A busy machine therefore cannot make a timeout expire. Call t.Run and
// t.Parallel outside the bubble. The test fails if it leaks a goroutine.
func Bubble(t *testing.T, test func(t *testing.T)) {
	t.Helper()
	if Race {
		// The race detector crashes if two threads fire timers of the same bubble:
		// go.dev/issue/78156.
		runtime.GOMAXPROCS(1)
	}
	initResolver()
	dir, err := os.MkdirTemp("", "bubble")
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)
	var id string
	defer func() { reportLeaks(t, id, recover()) }()
	synctest.Test(t, func(t *testing.T) {
		id = bubbleID.FindString(stacks(1<<10, false))
		time.Sleep(time.Until(Epoch))
		w := &World{Net: memnet.New(dir), Dir: dir, Client: &http.Client{Transport: &http.Transport{DialContext: network.Dial, MaxIdleConnsPerHost: 8}}}
		worlds.Store(t, w)
		t.Cleanup(func() {
			w.Client.CloseIdleConnections()
			time.Sleep(time.Hour) // Advance the virtual clock, so that goroutines that wait for a timer can exit.
			w.Close()
			worlds.Delete(t)
		})
		test(t)
	})
}

// initResolver makes package net create its process-wide channels outside a bubble. If a bubble
// created them, a lookup in any other bubble would crash. The name is invalid, so no DNS query is
// sent.
var initResolver = sync.OnceFunc(func() { _, _ = net.DefaultResolver.LookupIPAddr(context.Background(), "invalid..name") })

var bubbleID = regexp.MustCompile(`synctest bubble \d+\b`)

func stacks(size int, all bool) string {
	buf := make([]byte, size)
	return string(buf[:runtime.Stack(buf, all)])
}

// reportLeaks turns synctest's panic about blocked goroutines into a failure of this test alone.
func reportLeaks(t *testing.T, id string, panicked any) {
	t.Helper()
	if panicked == nil {
		return
	}
	if !strings.HasPrefix(fmt.Sprint(panicked), "deadlock: main bubble goroutine has exited") {
		panic(panicked)
	}
	for stack := range strings.SplitSeq(stacks(16<<20, true), "\n\n") {
		// Ignore goroutines that wait for a Raft future, which never completes if Raft is shut down
		// at the wrong moment.
		if bubbleID.FindString(stack) == id && !strings.Contains(stack, "cluster/consensus.answerOf") {
			t.Errorf("a goroutine has outlived the test:\n%s", stack)
		}
	}
}
