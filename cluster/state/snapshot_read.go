package state

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	iradix "github.com/hashicorp/go-immutable-radix/v2"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// ReadState reads a whole snapshot and returns its state if the footer proves that it is
// complete. Otherwise the error wraps ErrSnapshot.
func ReadState(r io.Reader) (*State, error) {
	in := bufio.NewReaderSize(r, 64<<10)
	rd := newSnapshotReader()
	var buf bytes.Buffer
	for !rd.done {
		rec, err := readRecord(in, &buf)
		if err != nil {
			return nil, fmt.Errorf("read record %d: %w", rd.records, err)
		}
		if err := rd.add(rec); err != nil {
			return nil, fmt.Errorf("read record %d: %w", rd.records, err)
		}
		rd.records++
	}
	if _, err := in.ReadByte(); !errors.Is(err, io.EOF) {
		return nil, fmt.Errorf("unexpected data after the footer: %w", ErrSnapshot)
	}
	return &rd.next, nil
}

// readRecord reads one record through buf. Memory grows with the data that arrives, not
// with the length that a damaged stream claims.
func readRecord(in *bufio.Reader, buf *bytes.Buffer) (*clusterpb.Record, error) {
	size, err := binary.ReadUvarint(in)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrSnapshot, err)
	}
	if size > maxRecord {
		return nil, fmt.Errorf("%d bytes: %w", size, ErrSnapshot)
	}
	buf.Reset()
	if _, err := io.CopyN(buf, in, int64(size)); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrSnapshot, err)
	}
	rec := &clusterpb.Record{}
	if err := rec.UnmarshalVT(buf.Bytes()); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrSnapshot, err)
	}
	return rec, nil
}

// snapshotReader builds a state from the records of a snapshot. Its trees grow in place,
// each in one transaction.
type snapshotReader struct {
	next    State
	records uint64
	begun   bool
	done    bool

	tenants      *iradix.Txn[*clusterpb.Tenant]
	tenantHashes *iradix.Txn[string]
	tombstones   *iradix.Txn[*clusterpb.Tombstone]
	purges       *iradix.Txn[*clusterpb.Purge]
	ruleFiles    *iradix.Txn[*clusterpb.RuleFile]
	tokens       *iradix.Txn[*clusterpb.Token]
	tokenHashes  *iradix.Txn[string]
	events       *iradix.Txn[*clusterpb.Event]
	requests     *iradix.Txn[*clusterpb.Request]
	answered     *iradix.Txn[*clusterpb.Request]
}

func newSnapshotReader() *snapshotReader {
	s := EmptyState()
	return &snapshotReader{
		next:         *s,
		tenants:      s.tenants.Txn(),
		tenantHashes: s.tenantHashes.Txn(),
		tombstones:   s.tombstones.Txn(),
		purges:       s.purges.Txn(),
		ruleFiles:    s.ruleFiles.Txn(),
		tokens:       s.tokens.Txn(),
		tokenHashes:  s.tokenHashes.Txn(),
		events:       s.events.Txn(),
		requests:     s.requests.Txn(),
		answered:     s.answered.Txn(),
	}
}

func (rd *snapshotReader) add(rec *clusterpb.Record) error {
	h := rec.GetHeader()
	if (h != nil) == rd.begun {
		return snapshotError("the header must be the first record and appear only once")
	}
	if h != nil {
		rd.begun, rd.next.revision = true, h.GetRevision()
		if h.GetFormat() != snapshotFormat {
			return snapshotError("format %d, this version reads %d", h.GetFormat(), snapshotFormat)
		}
		return nil
	}
	switch of := rec.GetOf().(type) {
	case *clusterpb.Record_Cluster:
		return readSingle(rd, &rd.next.cluster, kindCluster, of.Cluster)
	case *clusterpb.Record_Settings:
		return readSingle(rd, &rd.next.settings, kindSettings, of.Settings)
	case *clusterpb.Record_Member:
		return rd.addMember(of.Member)
	case *clusterpb.Record_Removed:
		return readSorted(rd, &rd.next.removed, kindRemoved, of.Removed, func(a, b *clusterpb.RemovedMember) bool { return a.GetName() < b.GetName() })
	case *clusterpb.Record_Store:
		return readSorted(rd, &rd.next.stores, kindStore, of.Store, func(a, b *clusterpb.Store) bool { return a.GetNumber() < b.GetNumber() })
	case *clusterpb.Record_Ring:
		return rd.addRing(of.Ring)
	case *clusterpb.Record_Tenant:
		return rd.addTenant(of.Tenant)
	case *clusterpb.Record_Tombstone:
		for _, hash := range of.Tombstone.GetTokenHashes() {
			rd.tenantHashes.Insert(hash, of.Tombstone.GetTenant())
		}
		return readKeyed(rd, rd.tombstones, kindTombstone, []byte(of.Tombstone.GetTenant()), of.Tombstone)
	case *clusterpb.Record_Purge:
		return readKeyed(rd, rd.purges, kindPurge, []byte(of.Purge.GetTenant()), of.Purge)
	case *clusterpb.Record_RuleFile:
		rd.next.ruleBytes += ruleFileRoom(of.RuleFile)
		return readKeyed(rd, rd.ruleFiles, kindRuleFile, ruleFileKey(of.RuleFile.GetTenant(), of.RuleFile.GetNamespace()), of.RuleFile)
	case *clusterpb.Record_Token:
		rd.tokenHashes.Insert(of.Token.GetHash(), of.Token.GetId())
		return readKeyed(rd, rd.tokens, kindToken, []byte(of.Token.GetId()), of.Token)
	case *clusterpb.Record_Event:
		if of.Event.GetRevision() == 0 { // an event with revision 0 could never be listed, since Events returns only later revisions
			return snapshotError("an event has no revision")
		}
		rd.next.eventBytes += of.Event.SizeVT()
		return readKeyed(rd, rd.events, kindEvent, revisionKey(of.Event.GetRevision()), of.Event)
	case *clusterpb.Record_Request:
		rd.answered.Insert(revisionKey(of.Request.GetRevision()), of.Request)
		return readKeyed(rd, rd.requests, kindRequest, of.Request.GetId(), of.Request)
	case *clusterpb.Record_Footer:
		return rd.finish(of.Footer)
	default:
		return snapshotError("a record of a kind that this version does not know")
	}
}

func snapshotError(format string, args ...any) error {
	return fmt.Errorf(format+": %w", append(args, ErrSnapshot)...)
}

// readSingle stores a record of a kind that may appear only once.
func readSingle[M object](rd *snapshotReader, to *M, k kind, m M) error {
	var none M
	if m == none || *to != none {
		return snapshotError("two records, or an empty one, of kind %d", k)
	}
	rd.next.objectsHash += objectHash(k, m)
	*to = m
	return nil
}

// readSorted appends a record to a sorted list and checks its order.
func readSorted[M object](rd *snapshotReader, list *[]M, k kind, m M, less func(a, b M) bool) error {
	var none M
	if m == none || len(*list) > 0 && !less((*list)[len(*list)-1], m) {
		return snapshotError("records of kind %d are not in order", k)
	}
	rd.next.objectsHash += objectHash(k, m)
	*list = append(*list, m)
	return nil
}

// readKeyed inserts a record into a tree and checks that its key is unique.
func readKeyed[M object](rd *snapshotReader, tree *iradix.Txn[M], k kind, key []byte, m M) error {
	var none M
	if m == none || len(key) == 0 {
		return snapshotError("a record of kind %d has no key", k)
	}
	if _, had := tree.Insert(key, m); had {
		return snapshotError("two records of kind %d have one key", k)
	}
	rd.next.objectsHash += objectHash(k, m)
	rd.next.textsHash += textHash(k, m)
	return nil
}

func (rd *snapshotReader) addMember(m *clusterpb.Member) error {
	leaves := m.GetState() == clusterpb.MemberState_DRAINING || m.GetState() == clusterpb.MemberState_REMOVING
	if leaves && m.GetDeparture() == nil {
		return snapshotError("member %s is draining or being removed, but has no departure record", Quote(m.GetName()))
	}
	return readSorted(rd, &rd.next.members, kindMember, m, func(a, b *clusterpb.Member) bool { return a.GetName() < b.GetName() })
}

func (rd *snapshotReader) addTenant(t *clusterpb.Tenant) error {
	for _, tok := range t.GetTokens() {
		rd.tenantHashes.Insert(tok.GetHash(), t.GetId())
	}
	return readKeyed(rd, rd.tenants, kindTenant, []byte(t.GetId()), t)
}

func (rd *snapshotReader) addRing(rec *clusterpb.Ring) error {
	r, err := ringOf(rec)
	if err != nil {
		return snapshotError("%v", err)
	}
	if n := len(rd.next.rings); n > 0 && rd.next.rings[n-1].Spec.GetId() >= rec.GetId() {
		return snapshotError("rings are not in order")
	}
	rd.next.rings = append(rd.next.rings, r)
	rd.next.objectsHash += r.hash
	return nil
}

// finish checks that the snapshot is complete.
func (rd *snapshotReader) finish(f *clusterpb.SnapshotFooter) error {
	s := &rd.next
	s.tenants, s.tenantHashes = rd.tenants.CommitOnly(), rd.tenantHashes.CommitOnly()
	s.tombstones, s.purges = rd.tombstones.CommitOnly(), rd.purges.CommitOnly()
	s.ruleFiles = rd.ruleFiles.CommitOnly()
	s.tokens, s.tokenHashes = rd.tokens.CommitOnly(), rd.tokenHashes.CommitOnly()
	s.events = rd.events.CommitOnly()
	s.requests, s.answered = rd.requests.CommitOnly(), rd.answered.CommitOnly()
	s.claims = claimsOf(s.rings)
	rd.done = true
	switch {
	case f.GetRecords() != rd.records:
		return snapshotError("%d records, the footer counts %d", rd.records, f.GetRecords())
	case f.GetHash() != s.checksum():
		return snapshotError("the records have the hash %x, the footer says %x", s.checksum(), f.GetHash())
	case (s.cluster == nil) != (s.settings == nil):
		return snapshotError("a cluster needs settings")
	case s.requests.Len() != s.answered.Len():
		return snapshotError("two requests were answered at one revision")
	}
	return nil
}
