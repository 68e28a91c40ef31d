package state

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"github.com/muster-metrics/muster/scripts/testkit"
)

func archived(t testing.TB, s *State) []byte {
	t.Helper()
	var out bytes.Buffer
	_, err := s.WriteArchive(&out, ArchiveHeader{
		Index: s.Revision() + 2, Term: 7, Time: time.UnixMilli(testTime), Version: "1.2.3", Node: "n1",
	})
	if err != nil {
		t.Fatal(err)
	}
	return out.Bytes()
}

// TestArchiveFormatIsKept checks that an archive from an earlier build is still readable. After a
// format change, set MUSTER_UPDATE_GOLDEN=1 to rewrite the golden file.
func TestArchiveFormatIsKept(t *testing.T) {
	file := filepath.Join("testdata", "archive.snapshot")
	if os.Getenv("MUSTER_UPDATE_GOLDEN") != "" {
		if err := os.WriteFile(file, archived(t, smallState(t)), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	golden, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	a, err := ReadArchive(iotest.OneByteReader(bytes.NewReader(golden)))
	if err != nil {
		t.Fatalf("this version does not read what an earlier one wrote: %v", err)
	}
	s := a.State
	want := ArchiveHeader{
		Cluster: "test", ID: s.Cluster().GetId(), Incarnation: 1, Index: s.Revision() + 2, Term: 7, Revision: s.Revision(),
		Time: time.UnixMilli(testTime).UTC(), Version: "1.2.3", Node: "n1", Bytes: int64(len(encoded(t, s))),
	}
	if a.Header != want || a.Size != int64(len(golden)) || s.Tenant("a") == nil {
		t.Errorf("read %+v of %d bytes, want %+v of %d", a.Header, a.Size, want, len(golden))
	}
	if !bytes.Equal(archived(t, s), golden) {
		t.Error("the same state is archived otherwise")
	}
}

func TestADamagedArchiveIsRefused(t *testing.T) {
	testkit.Long(t)
	whole := archived(t, smallState(t))
	lines := bytes.SplitN(whole, []byte("\n"), 3)
	for name, c := range map[string]struct {
		text []byte
		want string
	}{
		"nothing":           {nil, "does not begin with"},
		"something else":    {[]byte("[{\"labels\":{}}]\n"), "does not begin with"},
		"a newer format":    {append([]byte("muster snapshot 2\n"), lines[1]...), `format "2", this version reads 1`},
		"no header":         {[]byte("muster snapshot 1\n"), "cut short after 18 bytes"},
		"no JSON":           {[]byte("muster snapshot 1\nhello\n"), "header is no JSON"},
		"an endless line":   {append([]byte("muster snapshot 1\n"), bytes.Repeat([]byte("x"), 100<<10)...), "cut short"},
		"negative":          {[]byte("muster snapshot 1\n{\"bytes\":-1}\n"), "-1 bytes"},
		"cut in the middle": {whole[:len(whole)/2], "cut short"},
		"without checksum":  {whole[:len(whole)-trailerBytes], "its checksum is missing"},
		"half a checksum":   {whole[:len(whole)-20], "its checksum is missing"},
		"something behind":  {append(bytes.Clone(whole), '\n'), "goes on after its checksum"},
		"another header":    {bytes.Replace(whole, []byte(`"term":7`), []byte(`"term":8`), 1), "damaged"},
	} {
		_, err := ReadArchive(bytes.NewReader(c.text))
		if !errors.Is(err, ErrArchive) || !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("%s: %v, want %q", name, err, c.want)
		}
	}
	for cut := range whole {
		if _, err := ReadArchive(bytes.NewReader(whole[:cut])); !errors.Is(err, ErrArchive) {
			t.Fatalf("cut at %d: %v", cut, err)
		}
	}
	for i := range whole {
		b := bytes.Clone(whole)
		b[i] ^= 0x10
		if _, err := ReadArchive(bytes.NewReader(b)); !errors.Is(err, ErrArchive) {
			t.Fatalf("byte %d of %d changed: %v", i, len(b), err)
		}
	}
}

func FuzzReadArchive(f *testing.F) {
	whole := archived(f, smallState(f))
	f.Add(whole)
	f.Add(whole[:len(whole)/2])
	f.Add([]byte("muster snapshot 1\n{\"bytes\":9223372036854775807}\n"))
	f.Fuzz(func(t *testing.T, text []byte) {
		a, err := ReadArchive(bytes.NewReader(text))
		if err != nil {
			if !errors.Is(err, ErrArchive) {
				t.Fatalf("an error of another kind: %v", err)
			}
			return
		}
		if a.Size != int64(len(text)) || a.State.Cluster() == nil {
			t.Fatalf("read %+v of %d bytes", a.Header, len(text))
		}
	})
}
