package state

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"time"
)

// An archive is a backup file that contains a snapshot of the control state:
//
//	muster snapshot 1\n       file type and format version
//	{"cluster":…}\n           the header, one line of JSON
//	records                   as written by State.WriteTo, header.bytes long
//	sha256 <64 hex digits>\n  checksum of everything before this line
//
// `head -2 FILE` and `tail -1 FILE` show all but the records. Like the state, an archive contains
// token hashes but no tokens or private keys.

const (
	archiveMagic  = "muster snapshot "
	archiveFormat = 1
	trailerBytes  = len("sha256 ") + 2*sha256.Size + 1
)

// ErrArchive means that a file is not a valid snapshot archive: it is another kind of file,
// truncated, damaged, or written by a newer release.
var ErrArchive = errors.New("not a valid muster snapshot")

// ArchiveHeader describes the snapshot in an archive.
type ArchiveHeader struct {
	Cluster     string `json:"cluster"`
	ID          string `json:"id"`
	Incarnation uint64 `json:"incarnation"`
	// Index and Term are the Raft index and term on the node that wrote the archive. Revision is
	// the state's revision.
	Index    uint64    `json:"index"`
	Term     uint64    `json:"term"`
	Revision uint64    `json:"revision"`
	Time     time.Time `json:"time"`
	// Version and Node are the muster release and the node that wrote the archive.
	Version string `json:"version"`
	Node    string `json:"node"`
	// Local is true if the snapshot was taken from the node's own state, without a leader
	// confirming that it was up to date.
	Local bool `json:"local"`
	// Bytes is the total size of the encoded state records in the archive.
	Bytes int64 `json:"bytes"`
}

// Archive is a snapshot that was read completely and is undamaged.
type Archive struct {
	Header ArchiveHeader
	State  *State
	// SHA256 is the checksum of everything before the last line. Size is the file size in bytes.
	SHA256 string
	Size   int64
}

// WriteArchive writes an archive of the state. It fills in the header fields that describe the
// state and returns the header.
func (s *State) WriteArchive(w io.Writer, h ArchiveHeader) (ArchiveHeader, error) {
	if s.cluster == nil {
		return h, fmt.Errorf("write a snapshot: %w", ErrNoCluster)
	}
	var err error
	if h.Bytes, err = s.WriteTo(io.Discard); err != nil {
		return h, err
	}
	h.Cluster, h.ID, h.Incarnation, h.Revision = s.cluster.GetName(), s.cluster.GetId(), s.cluster.GetIncarnation(), s.revision
	h.Time = h.Time.UTC().Truncate(time.Second)
	head, err := json.Marshal(h)
	if err != nil {
		return h, fmt.Errorf("write a snapshot: %w", err)
	}
	sum := sha256.New()
	out := io.MultiWriter(w, sum)
	if _, err := fmt.Fprintf(out, "%s%d\n%s\n", archiveMagic, archiveFormat, head); err != nil {
		return h, fmt.Errorf("write a snapshot: %w", err)
	}
	if _, err := s.WriteTo(out); err != nil {
		return h, err
	}
	if _, err := fmt.Fprintf(w, "sha256 %x\n", sum.Sum(nil)); err != nil {
		return h, fmt.Errorf("write a snapshot: %w", err)
	}
	return h, nil
}

// ReadArchive reads an archive and verifies its checksum. The error wraps ErrArchive if the archive
// is invalid.
func ReadArchive(r io.Reader) (*Archive, error) {
	in := bufio.NewReader(r)
	// Check the magic string first, to avoid reading a large unrelated file into memory.
	if first, err := in.Peek(len(archiveMagic)); string(first) != archiveMagic && (err == nil || errors.Is(err, io.EOF)) {
		return nil, archiveError("it does not begin with %q", archiveMagic)
	}
	text, err := io.ReadAll(in)
	if err != nil {
		return nil, fmt.Errorf("read the snapshot: %w", err)
	}
	header, rest, err := readArchiveHeader(text)
	if err != nil {
		return nil, err
	}
	if header.Bytes > int64(len(rest)) {
		return nil, archiveError("it is cut short after %d bytes: its header says %d bytes of records", len(text), header.Bytes)
	}
	records, trailer := rest[:header.Bytes], string(rest[header.Bytes:])
	sum := fmt.Sprintf("%x", sha256.Sum256(text[:len(text)-len(trailer)]))
	switch {
	case len(trailer) < trailerBytes:
		return nil, archiveError("it is cut short after %d bytes: its checksum is missing", len(text))
	case len(trailer) > trailerBytes:
		return nil, archiveError("it goes on after its checksum")
	case trailer != "sha256 "+sum+"\n":
		return nil, archiveError("it is damaged: its checksum is %s, and its last line says %s", sum, Quote(trailer[len("sha256 "):trailerBytes-1]))
	}
	// The checksum is correct, so unreadable records were probably written by another release.
	st, err := ReadState(bytes.NewReader(records))
	if err != nil {
		return nil, archiveError("its checksum is correct, but its records cannot be read: %v", err)
	}
	c := st.Cluster()
	if c == nil || c.GetId() != header.ID || c.GetIncarnation() != header.Incarnation || st.Revision() != header.Revision {
		return nil, archiveError("its header does not match its records")
	}
	return &Archive{Header: header, State: st, SHA256: sum, Size: int64(len(text))}, nil
}

func archiveError(format string, args ...any) error {
	return fmt.Errorf("%w: %s", ErrArchive, fmt.Sprintf(format, args...))
}

// readArchiveHeader parses an archive's first two lines and returns the remaining bytes.
func readArchiveHeader(text []byte) (h ArchiveHeader, rest []byte, err error) {
	first, rest, ended := bytes.Cut(text, []byte("\n"))
	number := bytes.TrimPrefix(first, []byte(archiveMagic))
	head, rest, whole := bytes.Cut(rest, []byte("\n"))
	switch {
	case ended && string(number) != fmt.Sprint(archiveFormat):
		return h, nil, archiveError("it has the format %s, this version reads %d: use the version that wrote it, or a newer one", Quote(string(number)), archiveFormat)
	case !whole:
		return h, nil, archiveError("it is cut short after %d bytes", len(text))
	}
	if err := json.Unmarshal(head, &h); err != nil {
		return h, nil, archiveError("its header is no JSON: %v", err)
	}
	if h.Bytes < 0 {
		return h, nil, archiveError("its header says %d bytes of records", h.Bytes)
	}
	return h, rest, nil
}
