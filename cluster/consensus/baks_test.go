package consensus

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"
)

// Only the newest Raft directory backups are kept, and unrelated files are not deleted.
func TestOnlyTheNewestOldControlStatesAreKept(t *testing.T) {
	dir := t.TempDir()
	var want []string
	for i := range 6 {
		name := bakName(time.Unix(int64(1e9+i*86400*40), 0))
		if err := os.MkdirAll(filepath.Join(dir, name, "pki"), 0o700); err != nil {
			t.Fatal(err)
		}
		if i >= 6-maxBackups {
			want = append(want, name)
		}
	}
	for _, other := range []string{"raft", "raft.bak-mine", "tenants"} {
		if err := os.Mkdir(filepath.Join(dir, other), 0o700); err != nil {
			t.Fatal(err)
		}
		want = append(want, other)
	}
	if err := removeOldBackups(dir); err != nil {
		t.Fatal(err)
	}
	var got []string
	entries, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range entries {
		got = append(got, e.Name())
	}
	slices.Sort(want)
	if !slices.Equal(got, want) {
		t.Fatalf("left: %v, want %v", got, want)
	}
}

// A node that discards its control state twice within a second gets two different backup paths.
func TestAnOldControlStateIsNotOverwritten(t *testing.T) {
	dir, now := t.TempDir(), time.Unix(1e9, 0)
	for _, want := range []string{bakName(now), bakName(now.Add(time.Second)), bakName(now.Add(2 * time.Second))} {
		path := BakPath(dir, now)
		if path != filepath.Join(dir, want) {
			t.Errorf("%s, want %s", path, want)
		}
		if err := os.Mkdir(path, 0o700); err != nil {
			t.Fatal(err)
		}
	}
}
