package tsdb

import (
	"bufio"
	"context"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
)

const (
	childVar = "MUSTER_TSDB_TEST_CHILD"
	childAge = "MUSTER_TSDB_TEST_AGE" // age of the child process's first sample
	childLet = "MUSTER_TSDB_TEST_LET" // if set, the child process evicts series continuously
	childCut = "MUSTER_TSDB_TEST_CUT" // if set, the child process compacts continuously and also writes a live series
)

func childDir() string { return os.Getenv(childVar) }

// runChild appends until it is killed, and prints each share that was stored.
func runChild() {
	if os.Getenv(childMerge) != "" {
		runMergingChild()
		return
	}
	if os.Getenv(childErase) != "" {
		runErasingChild()
		return
	}
	db := New(Config{Dir: childDir(), BlockDuration: 10 * time.Second})
	db.SetTenants([]Settings{{Key: acme}}, nil)
	if err := db.Open(context.Background()); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	go func() { _ = db.Run(context.Background()) }()
	if os.Getenv(childLet) != "" {
		go evictForever(db)
	}
	age, err := time.ParseDuration(os.Getenv(childAge))
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	cut := os.Getenv(childCut) != ""
	if cut {
		age += 3 * time.Hour
		go keepCutting(db)
	}
	base := time.Now().Add(-age).UnixMilli()
	for n := int64(0); ; n++ {
		at := base + n*10
		var all []series
		for i := range 50 {
			all = append(all, series{metric("up", "i", fmt.Sprint(i)), []sample{{at, float64(n)}}})
		}
		if cut { // a series with current timestamps makes all other, older samples out of order
			all = append(all, series{metric("live"), []sample{{time.Now().UnixMilli(), 1}}})
		}
		// Every third share also brings a sample that is out of order.
		if n%3 == 2 {
			all = append(all, series{metric("late"), []sample{{at, 1}}}, series{metric("late"), []sample{{at - 15, 1}}})
		}
		s := shareOf(all...)
		out := make([]Outcome, s.size())
		if _, _, err := db.Append(context.Background(), acme, s, false, false, out); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		for _, o := range out {
			if o != Stored {
				fmt.Fprintln(os.Stderr, "outcome", o)
				os.Exit(1)
			}
		}
		fmt.Println(at)
	}
}

// evictForever alternately evicts all series and half of them, forever. The next share recreates
// them.
func evictForever(db *DB) {
	for n := 0; ; n++ {
		_, err := db.EvictMoved(context.Background(), acme, 0, func(h uint64) bool { return n%2 == 0 || h%2 == 0 })
		if err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
	}
}

func keepCutting(db *DB) {
	for {
		if err := db.Cut(context.Background(), acme); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		time.Sleep(100 * time.Millisecond) // let some appends run between evictions
	}
}

func TestKilledProcessLosesNothingAcknowledged(t *testing.T) {
	testkit.Long(t)
	killOften(t, 3, 400)
}

func TestProcessKilledWhileItEvictsSeriesLosesNothing(t *testing.T) {
	killOften(t, 4, 50, childLet+"=1")
}

// The samples of an outage arrive hours late, during live writes.
func TestProcessKilledDuringABacklogLosesNothing(t *testing.T) {
	killOften(t, 3, 100, childCut+"=1")
}

// killOften repeatedly starts a child process and kills it after an increasing number of shares.
// Every acknowledged sample must be stored exactly once.
func killOften(t *testing.T, rounds, shares int, env ...string) {
	testkit.Long(t)
	dir, torn := t.TempDir(), false
	for round := range rounds {
		child := exec.Command(os.Args[0])
		child.Env = append(os.Environ(), childVar+"="+dir, fmt.Sprint(childAge, "=", time.Duration(rounds-round)*time.Minute))
		child.Env = append(child.Env, env...)
		child.Stderr = os.Stderr
		pipe, err := child.StdoutPipe()
		require.NoError(t, err)
		require.NoError(t, child.Start())
		var acked []int64
		for lines := bufio.NewScanner(pipe); lines.Scan(); {
			var at int64
			if _, err := fmt.Sscan(lines.Text(), &at); err != nil {
				break // the kill truncated this output line
			}
			acked = append(acked, at)
			if len(acked) == shares*(round+1) {
				require.NoError(t, child.Process.Kill())
			}
		}
		_ = child.Wait() // the error only reports the kill
		if len(acked) < shares*(round+1) {
			t.Fatalf("the child ended by itself after %d shares", len(acked))
		}
		expectAcked(t, dir, acked, &torn)
	}
}

// expectAcked asserts that every acknowledged sample is stored once, and that no sample loss is
// reported unless the WAL was repaired. Once in hundreds of kills, a write(2) is interrupted
// between two pages, and an unacknowledged partial record then looks like a lost record.
func expectAcked(t *testing.T, dir string, acked []int64, torn *bool) {
	t.Helper()
	db := New(Config{Dir: dir, BlockDuration: 10 * time.Second, Log: slog.New(slog.NewTextHandler(t.Output(), nil))})
	db.SetTenants([]Settings{{Key: acme}}, nil)
	require.NoError(t, db.Open(t.Context()))
	defer closeDB(t, db)
	*torn = *torn || engineOf(t, db).events.repaired.Load()
	if s := db.Status(acme); !s.Replayed || len(s.Gaps) != 0 && !*torn {
		t.Fatalf("after the end of a process only: %+v", s)
	}
	all := held(t, db, acme)
	have := map[string]map[int64]bool{}
	for name, samples := range all {
		have[name] = map[int64]bool{}
		for i, s := range samples {
			if i > 0 && samples[i-1].t >= s.t {
				t.Fatalf("%s at %d is read after %d", name, s.t, samples[i-1].t)
			}
			have[name][s.t] = true
		}
	}
	for n, at := range acked {
		for i := range 50 {
			if name := fmt.Sprintf(`{__name__="up", i="%d"}`, i); !have[name][at] {
				t.Fatalf("share %d of %d: %s at %d is gone", n, len(acked), name, at)
			}
		}
		if late := `{__name__="late"}`; n%3 == 2 && (!have[late][at] || !have[late][at-15]) {
			t.Fatalf("share %d of %d: out-of-order sample at %d is gone", n, len(acked), at-15)
		}
	}
}
