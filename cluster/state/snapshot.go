package state

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// A snapshot is a stream of records, each prefixed with its length as a varint, in this order:
//
//	header: format 1, revision
//	cluster, settings, members by name, removed members by name
//	stores by number, rings by ID with their tables
//	tenants, tombstones and purges by tenant ID
//	rule files by tenant ID and namespace, tokens by ID
//	events and recorded requests by revision
//	footer: number of preceding records, State.checksum
//
// Equal states have equal snapshots.

const (
	snapshotFormat = 1
	// maxRecord is the maximum size of a record in bytes. It exceeds the size of the largest
	// possible ring.
	maxRecord = 256 << 20
)

// ErrSnapshot means that a snapshot is damaged, cut short or of another format.
var ErrSnapshot = errors.New("invalid snapshot")

// WriteTo writes a snapshot of the state and returns its size in bytes.
func (s *State) WriteTo(w io.Writer) (int64, error) {
	out := &recordWriter{w: bufio.NewWriterSize(w, 64<<10)}
	out.write(&clusterpb.Record{Of: &clusterpb.Record_Header{Header: &clusterpb.SnapshotHeader{Format: snapshotFormat, Revision: s.revision}}})
	s.records(out.write)
	out.write(&clusterpb.Record{Of: &clusterpb.Record_Footer{Footer: &clusterpb.SnapshotFooter{Records: out.records, Hash: s.checksum()}}})
	if out.err == nil {
		out.err = out.w.Flush()
	}
	if out.err != nil {
		return out.bytes, fmt.Errorf("write snapshot: %w", out.err)
	}
	return out.bytes, nil
}

// records calls f with each object of the state, in the order of a snapshot.
func (s *State) records(f func(*clusterpb.Record)) {
	if s.cluster != nil {
		f(&clusterpb.Record{Of: &clusterpb.Record_Cluster{Cluster: s.cluster}})
	}
	if s.settings != nil {
		f(&clusterpb.Record{Of: &clusterpb.Record_Settings{Settings: s.settings}})
	}
	for _, m := range s.members {
		f(&clusterpb.Record{Of: &clusterpb.Record_Member{Member: m}})
	}
	for _, m := range s.removed {
		f(&clusterpb.Record{Of: &clusterpb.Record_Removed{Removed: m}})
	}
	for _, st := range s.stores {
		f(&clusterpb.Record{Of: &clusterpb.Record_Store{Store: st}})
	}
	for _, r := range s.rings {
		f(&clusterpb.Record{Of: &clusterpb.Record_Ring{Ring: r.record()}})
	}
	s.WalkTenants("", func(t *clusterpb.Tenant) bool {
		f(&clusterpb.Record{Of: &clusterpb.Record_Tenant{Tenant: t}})
		return true
	})
	s.WalkTombstones(func(t *clusterpb.Tombstone) bool {
		f(&clusterpb.Record{Of: &clusterpb.Record_Tombstone{Tombstone: t}})
		return true
	})
	s.WalkPurges(func(p *clusterpb.Purge) bool {
		f(&clusterpb.Record{Of: &clusterpb.Record_Purge{Purge: p}})
		return true
	})
	for _, file := range listFrom(s.ruleFiles, nil) {
		f(&clusterpb.Record{Of: &clusterpb.Record_RuleFile{RuleFile: file}})
	}
	for _, t := range s.Tokens() {
		f(&clusterpb.Record{Of: &clusterpb.Record_Token{Token: t}})
	}
	for _, e := range s.Events(0) {
		f(&clusterpb.Record{Of: &clusterpb.Record_Event{Event: e}})
	}
	for _, r := range listFrom(s.answered, nil) {
		f(&clusterpb.Record{Of: &clusterpb.Record_Request{Request: r}})
	}
}

// recordWriter writes records until the first error.
type recordWriter struct {
	w       *bufio.Writer
	buf     []byte
	records uint64
	bytes   int64
	err     error
}

func (o *recordWriter) write(r *clusterpb.Record) {
	if o.err != nil {
		return
	}
	size := r.SizeVT()
	if size > maxRecord {
		o.err = fmt.Errorf("record of %d bytes is too large", size)
		return
	}
	o.buf = binary.AppendUvarint(o.buf[:0], uint64(size))
	n := len(o.buf)
	o.buf = append(o.buf, make([]byte, size)...)
	if _, o.err = r.MarshalToSizedBufferVT(o.buf[n:]); o.err != nil {
		return
	}
	var wrote int
	wrote, o.err = o.w.Write(o.buf)
	o.bytes += int64(wrote)
	o.records++
}
