package backup

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"testing"

	"github.com/muster-metrics/muster/cluster/clustertest"
	"github.com/muster-metrics/muster/cluster/state"
)

func TestAnArchiveIsSavedWholeOrNotAtAll(t *testing.T) {
	s := clustertest.InitialState(t)
	var archive bytes.Buffer
	if _, err := s.WriteArchive(&archive, state.ArchiveHeader{Node: "n1"}); err != nil {
		t.Fatal(err)
	}
	whole := archive.Bytes()
	path := filepath.Join(t.TempDir(), "a.snapshot")
	if err := os.WriteFile(path, []byte("old"), 0o600); err != nil {
		t.Fatal(err)
	}
	broken := func(w io.Writer) error { _, err := w.Write(whole[:len(whole)-3]); return err }
	if _, err := SaveArchive(path, broken); !errors.Is(err, state.ErrArchive) {
		t.Fatalf("half an archive was saved: %v", err)
	}
	if text, _ := os.ReadFile(path); string(text) != "old" {
		t.Fatalf("a failed save replaced the file by %q", text)
	}
	a, err := SaveArchive(path, func(w io.Writer) error { _, err := w.Write(whole); return err })
	if err != nil || a.State.Hash() != s.Hash() {
		t.Fatal(err)
	}
	st, err := os.Stat(path)
	if err != nil || st.Mode().Perm() != 0o600 || st.Size() != a.Size {
		t.Fatalf("%v %v", st, err)
	}
	if left, _ := os.ReadDir(filepath.Dir(path)); len(left) != 1 {
		t.Fatalf("files are left: %v", left)
	}
}
