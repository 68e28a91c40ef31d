package state

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// smallState has an object of every kind. Its slots are moved by explicit commands, so
// that the golden files do not depend on the planner.
func smallState(t testing.TB) *State {
	h := newHistory(t)
	c := initCommand("n1", 1)
	c.Slots = 2
	h.do(c)
	h.join("n2")
	r := h.state.Ring(DefaultRing)
	h.do(&clusterpb.MoveSlots{Ring: r.Spec.GetId(), Steps: []*clusterpb.SlotStep{{Slot: 1, Replicas: []uint32{2}, Quorum: 1, Base: r.Spec.GetId()}}})
	h.closeAll(h.state.Ring(DefaultRing))
	h.do(&clusterpb.PutTenant{Id: "a", Spec: &clusterpb.TenantSpec{RetentionMs: new(Day), Limits: &clusterpb.Limits{ActiveSeries: new(int64(0))}}})
	h.do(&clusterpb.CreateTenantToken{Tenant: "a", Token: &clusterpb.TenantToken{Id: "t", Hash: hashOf("t")}})
	h.do(&clusterpb.PutTenant{Id: "b", Automatic: true})
	h.do(&clusterpb.DeleteTenant{Id: "b"})
	h.do(&clusterpb.PutRing{Name: "hard", Tenants: []string{"a", "c-*"}, ReplicationFactor: 1, Nodes: []string{"n1"}, Slots: 1})
	h.do(&clusterpb.RemoveMember{Name: "n2", Force: true})
	for i, tenant := range []string{"c", "not a tenant"} {
		cmd := command(&clusterpb.PutTenant{Id: tenant})
		cmd.RequestId = bytes.Repeat([]byte{byte(i + 1)}, RequestIDLen)
		h.send(cmd)
	}
	return h.state
}

// TestSnapshotFormatIsKept reads a snapshot of an earlier build. It must give the same
// state as then, and the same commands must write the same snapshot.
// MUSTER_UPDATE_GOLDEN=1 writes the files again, for a new format.
func TestSnapshotFormatIsKept(t *testing.T) {
	binaryFile, textFile := filepath.Join("testdata", "snapshot.bin"), filepath.Join("testdata", "snapshot.jsonl")
	s := smallState(t)
	if os.Getenv("MUSTER_UPDATE_GOLDEN") != "" {
		if err := errors.Join(os.MkdirAll("testdata", 0o755), os.WriteFile(binaryFile, encoded(t, s), 0o644), os.WriteFile(textFile, []byte(everyLine(s)), 0o644)); err != nil {
			t.Fatal(err)
		}
	}
	golden, err := os.ReadFile(binaryFile)
	if err != nil {
		t.Fatal(err)
	}
	text, err := os.ReadFile(textFile)
	if err != nil {
		t.Fatal(err)
	}
	old, err := ReadState(bytes.NewReader(golden))
	if err != nil {
		t.Fatalf("this version does not read what an earlier one wrote: %v", err)
	}
	if got := everyLine(old); got != string(text) {
		t.Errorf("read\n%s\nwant\n%s", got, text)
	}
	if got := everyLine(s); got != string(text) {
		t.Errorf("the story ends with\n%s\nwant\n%s", got, text)
	}
	if !bytes.Equal(encoded(t, s), golden) {
		t.Error("the same objects are encoded otherwise")
	}
}

// everyLine shows the whole state as text, with its revision and hash at the end.
func everyLine(s *State) string {
	var out strings.Builder
	s.records(func(r *clusterpb.Record) { out.WriteString(dump(r)) })
	fmt.Fprintf(&out, "revision %d hash %016x\n", s.Revision(), s.Hash())
	return out.String()
}

func TestRestoreGivesTheSameState(t *testing.T) {
	for name, s := range map[string]*State{"empty": EmptyState(), "small": smallState(t), "with moves": newCluster(t, 3, 5).state} {
		t.Run(name, func(t *testing.T) {
			b := encoded(t, s)
			got, err := ReadState(iotest.OneByteReader(bytes.NewReader(b)))
			if err != nil {
				t.Fatal(err)
			}
			checkSound(t, got)
			if got.Hash() != s.Hash() || got.Revision() != s.Revision() || !bytes.Equal(encoded(t, got), b) {
				t.Fatalf("restored\n%s\nof\n%s", everyLine(got), everyLine(s))
			}
		})
	}
}

func TestADamagedSnapshotIsRefused(t *testing.T) {
	testkit.Long(t)
	whole := encoded(t, smallState(t))
	for cut := range whole {
		if _, err := ReadState(bytes.NewReader(whole[:cut])); !errors.Is(err, ErrSnapshot) {
			t.Fatalf("cut at %d: %v", cut, err)
		}
	}
	for i := range whole {
		b := bytes.Clone(whole)
		b[i] ^= 0x10
		// A number can have several encodings, so a changed byte may still yield the same state.
		s, err := ReadState(bytes.NewReader(b))
		if err == nil && bytes.Equal(encoded(t, s), whole) {
			continue
		}
		if !errors.Is(err, ErrSnapshot) {
			t.Fatalf("byte %d of %d changed: %v", i, len(b), err)
		}
	}
	if _, err := ReadState(bytes.NewReader(append(bytes.Clone(whole), 0))); !errors.Is(err, ErrSnapshot) {
		t.Fatalf("a byte more: %v", err)
	}
	if _, err := ReadState(bytes.NewReader(append(bytes.Clone(whole), whole...))); !errors.Is(err, ErrSnapshot) {
		t.Fatalf("two snapshots: %v", err)
	}
	huge := binary.AppendUvarint(nil, maxRecord+1)
	if _, err := ReadState(io.MultiReader(bytes.NewReader(huge), neverEnding{})); !errors.Is(err, ErrSnapshot) {
		t.Fatalf("a record without bounds: %v", err)
	}
}

type neverEnding struct{}

func (neverEnding) Read(b []byte) (int, error) { return len(b), nil }

func TestWriteErrorIsReturned(t *testing.T) {
	s := smallState(t)
	if _, err := s.WriteTo(failing{}); !errors.Is(err, io.ErrClosedPipe) {
		t.Fatalf("write: %v", err)
	}
}

type failing struct{}

func (failing) Write([]byte) (int, error) { return 0, io.ErrClosedPipe }

// FuzzReadState reads arbitrary bytes, both unchanged and with a corrected footer, because the hash
// would reject almost every input. An accepted state must survive a round trip.
func FuzzReadState(f *testing.F) {
	f.Add(encoded(f, EmptyState()))
	f.Add(encoded(f, smallState(f)))
	used := newRereader()
	f.Fuzz(func(t *testing.T, b []byte) {
		s, err := used.read(b)
		if err != nil {
			if s, err = used.read(withFooter(b)); err != nil {
				return
			}
		}
		again, err := used.again(t, s)
		if err != nil || again.Hash() != s.Hash() {
			t.Fatalf("read again: %v", err)
		}
		for i, change := range everyChange() {
			s, _ = s.Apply(s.Revision()+1+uint64(i), withTime(command(change), testTime))
		}
	})
}

// withFooter returns a snapshot whose footer has the right number and hash of the records
// before it; nil if one of them cannot be read.
func withFooter(b []byte) []byte {
	rd := newSnapshotReader()
	for rest := b; ; rd.records++ {
		size, n := binary.Uvarint(rest)
		if n <= 0 || size > uint64(len(rest)-n) {
			return nil
		}
		rec := &clusterpb.Record{}
		if rec.UnmarshalVT(rest[n:n+int(size)]) != nil {
			return nil
		}
		if rec.GetFooter() != nil {
			last := recordWriter{w: bufio.NewWriter(io.Discard)}
			last.write(&clusterpb.Record{Of: &clusterpb.Record_Footer{Footer: &clusterpb.SnapshotFooter{Records: rd.records, Hash: rd.next.Hash()}}})
			return slices.Concat(b[:len(b)-len(rest)], last.buf)
		}
		if rd.add(rec) != nil {
			return nil
		}
		rest = rest[n+int(size):]
	}
}

// rereader writes and reads snapshots with buffers that it reuses. Allocating them took a
// third of the time of the fuzz targets.
type rereader struct {
	in   *bufio.Reader
	out  *bufio.Writer
	text bytes.Buffer
}

func newRereader() *rereader {
	return &rereader{in: bufio.NewReaderSize(nil, 64<<10), out: bufio.NewWriterSize(nil, 64<<10)}
}

func (r *rereader) read(b []byte) (*State, error) {
	r.in.Reset(bytes.NewReader(b))
	return ReadState(r.in)
}

// again writes a snapshot of a state and reads it back.
func (r *rereader) again(t testing.TB, s *State) (*State, error) {
	t.Helper()
	r.text.Reset()
	r.out.Reset(&r.text)
	if n, err := s.WriteTo(r.out); err != nil || n != int64(r.text.Len()) {
		t.Fatalf("wrote %d bytes of %d: %v", r.text.Len(), n, err)
	}
	return r.read(r.text.Bytes())
}
