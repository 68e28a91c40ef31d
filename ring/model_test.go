package ring

import (
	"fmt"
	"math/bits"
	"slices"
	"strings"
)

// The model explores every interleaving of one write, one sequence of slot changes and the nodes'
// lagging views, using this package's functions for all decisions. One write is enough: the shares
// of other writes could only delay an announcement, which removes interleavings and adds none.
//
// Revisions serve as the clock: an event happens at time r if r is the newest revision, and a
// sample's timestamp is the time at which it was sent. There is no tolerance for clock skew, and a
// read queries only that millisecond. Every store responds to the read except the stores that hold
// the sample; any other set of responses either is less complete or finds the sample.
//
// There are three more simplifications, none of which removes a possible behaviour. A node without
// a share of the write sees every revision immediately. A store announces the highest revision that
// it may, and the leader commits a closing at any later time or never. After the acknowledgement,
// the remaining shares fail and all nodes catch up.

// A change gives slot 0 new replicas or a new quorum. Changes that restore a missing replica or
// declare a store lost do not wait for the slot's previous epoch to close.
type change struct {
	set    Set
	quorum int
	lost   Store
}

// A story is a test scenario: the initial replicas and quorum of slot 0, and a sequence of changes
// to it.
type story struct {
	set     Set
	quorum  int
	changes []change
}

func (s story) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%v q%d", s.set.Append(nil), s.quorum)
	for _, c := range s.changes {
		fmt.Fprintf(&b, " -> %v q%d", c.set.Append(nil), c.quorum)
		if c.lost != 0 {
			fmt.Fprintf(&b, " (%d lost)", c.lost)
		}
	}
	return b.String()
}

// rules holds the decision functions under test. Each mutation test replaces one of them
// with a broken version.
type rules struct {
	fence    func(h Holding, c Claim, slot int) Verdict
	closable func(e Epoch, announced func(Store) uint64, lost func(Store) bool) bool
	// announce returns the revision that a node confirms to the leader, given the
	// node's own revision and the oldest revision under which it admitted a write that is still in
	// flight.
	announce func(seen, oldest uint64) uint64
	complete func(t *Table, at Period, answered func(Store, Period) bool) bool
	// left reports whether slot 0 has left a store for good, so that the store expects no more
	// writes for it, given the revision that the store has confirmed. If the field is nil, the model does
	// not check this.
	left func(t *Table, st Store, announced uint64) bool
	// reader selects the slot table that a read uses from the tables committed so far.
	reader func(tables []*Table) *Table
}

func realRules() rules {
	return rules{
		fence: func(h Holding, c Claim, slot int) Verdict {
			if v := h.Judge(c); v != Pass {
				return v
			}
			if !h.Admits(slot, c.Seen) {
				return Stale
			}
			return Pass
		},
		closable: Epoch.Closable,
		announce: func(seen, oldest uint64) uint64 { return min(seen, oldest) },
		complete: func(t *Table, at Period, answered func(Store, Period) bool) bool {
			return len(t.Complete(at, FixedReach(0), answered)) == 0
		},
		left:   func(t *Table, st Store, announced uint64) bool { return t.MovedAwayFrom(st, announced).Has(0) },
		reader: func(tables []*Table) *Table { return tables[len(tables)-1] },
	}
}

const (
	modelNodes = 5
	upToDate   = 0xff // as a node's revision, means that the node always sees the newest revision
	unsent     = 0
	notClosed  = 0xff
)

const (
	// The states of a write's share on one store. A value of admitted+r means that the fence let
	// the share pass at revision r.
	noShare uint8 = iota
	onTheWay
	failed
	stored
	admitted
)

// state is a complete state of the model; it determines all possible next steps.
type state struct {
	moment uint16
	node   [modelNodes]uint8 // each node's revision
	from   uint8             // the sender's revision
	sent   uint8             // the newest revision when the write was sent
	share  [modelNodes]uint8
	held   uint8 // bit mask of the stores that had the sample when its epoch closed
	acked  bool
}

// A moment is a point in the model's commit history, with the slot table of every revision so far.
// Revision i+1 produced tables[i].
type moment struct {
	id      uint16
	tables  []*Table
	changed []bool // whether each revision changed slot 0
	done    int    // number of changes applied so far
	lost    []Store
	next    map[EpochKey]*moment // caches the results of model.follow, keyed by the epoch closed next (zero key: the next slot change)
}

func (at *moment) now() uint64   { return uint64(len(at.tables)) }
func (at *moment) table() *Table { return at.tables[len(at.tables)-1] }

func (at *moment) isLost(st Store) bool { return slices.Contains(at.lost, st) }

type model struct {
	rules
	story
	everyRevision bool // whether nodes can also lag at revisions that close an epoch, not only at those that change the slot
	lax           bool // whether to skip checking each decision of the fence, and check only the resulting guarantees
	moments       []*moment
	seen          map[state]struct{}
	path          []string
	used          [modelNodes]bool // stores that appear in the sequence of changes
}

// check explores all interleavings for one sequence of changes. It returns the number of states
// visited and, if a guarantee is violated, an error with the path to the violation.
func (m *model) check(s story) (int, error) {
	m.story, m.moments, m.path, m.used = s, nil, nil, [modelNodes]bool{}
	m.seen = map[state]struct{}{}
	t, err := New([]Slot{
		{Replicas: s.set, Quorum: s.quorum, Changed: 1, Since: 1},
		{Replicas: s.set, Quorum: s.quorum, Changed: 1, Since: 1},
	}, nil)
	if err != nil {
		return 0, err
	}
	sets := []Set{s.set}
	for _, c := range s.changes {
		sets = append(sets, c.set)
	}
	for _, set := range sets {
		for _, st := range set.Append(nil) {
			m.used[st-1] = true
		}
	}
	first := m.add(&moment{tables: []*Table{t}, changed: []bool{true}})
	start := state{moment: first.id, held: notClosed}
	for i := range start.node {
		start.node[i] = 1
	}
	err = m.explore(start)
	if err != nil {
		slices.Reverse(m.path)
		err = fmt.Errorf("%v: %w\n  %s", s, err, strings.Join(m.path, "\n  "))
	}
	return len(m.seen), err
}

func (m *model) add(at *moment) *moment {
	at.id, at.next = uint16(len(m.moments)), map[EpochKey]*moment{}
	m.moments = append(m.moments, at)
	return at
}

// follow returns the commit history after one more commit, which closes the given epoch
// or, for the zero key, applies the next slot change.
func (m *model) follow(at *moment, key EpochKey) (*moment, error) {
	if next, ok := at.next[key]; ok {
		return next, nil
	}
	rev, t := at.now()+1, at.table()
	next := &moment{done: at.done, lost: at.lost}
	if key == (EpochKey{}) {
		c := m.changes[at.done]
		var err error
		t, err = t.Apply([]Step{{Slot: 0, Replicas: c.set, Quorum: c.quorum, Base: t.Slot(0).Changed}}, rev, int64(rev))
		if err != nil {
			return nil, err
		}
		next.done++
		if c.lost != 0 {
			next.lost = append(slices.Clone(at.lost), c.lost)
		}
	} else {
		t = t.Close([]EpochKey{key}, rev, int64(rev))
	}
	next.tables = append(slices.Clone(at.tables), t)
	next.changed = append(slices.Clone(at.changed), key == EpochKey{})
	at.next[key] = m.add(next)
	if m.lax {
		return next, nil
	}
	return next, m.checkFence(next)
}

// explore visits every state that is reachable from s.
func (m *model) explore(s state) error {
	if s.from != unsent && !s.acked {
		s = m.settle(s)
		if !s.acked && m.hopeless(s) {
			return nil
		}
	}
	if _, known := m.seen[s]; known {
		return nil
	}
	m.seen[s] = struct{}{}
	if s.acked {
		if err := m.judge(s); err != nil {
			return err
		}
	}
	at := m.moments[s.moment]
	if err := m.lettingGo(s, at); err != nil {
		return err
	}
	if err := m.commits(s, at); err != nil {
		return err
	}
	if err := m.catchUps(s, at); err != nil {
		return err
	}
	if s.from == unsent {
		return m.sends(s, at)
	}
	return m.shares(s, at)
}

// exploreStep explores from s and, if it finds a violation, adds the description of this step to
// the failure path.
func (m *model) exploreStep(s state, format string, args ...any) error {
	err := m.explore(s)
	if err != nil {
		m.path = append(m.path, fmt.Sprintf(format, args...))
	}
	return err
}

func (m *model) commits(s state, at *moment) error {
	if at.done < len(m.changes) && (m.changes[at.done].lost != 0 || at.table().Settled(0) ||
		Repairs(at.table().Slot(0).Replicas, m.changes[at.done].set, at.isLost)) {
		next, err := m.follow(at, EpochKey{})
		if err != nil {
			return err
		}
		to := s
		to.moment = next.id
		if err := m.exploreStep(to, "%d: %v commits", next.now(), m.changes[at.done].set.Append(nil)); err != nil {
			return err
		}
	}
	for _, e := range at.table().Open() {
		if !m.closable(e, m.announced(s, at), at.isLost) {
			continue
		}
		next, err := m.follow(at, EpochKey{e.Slot, e.To})
		if err != nil {
			return err
		}
		to := s
		to.moment = next.id
		if s.from != unsent && !s.acked && e.From == m.epochOf(s).Changed {
			to.held = m.holders(s)
		}
		if err := m.exploreStep(to, "%d: the epoch from %d to %d closes", next.now(), e.From, e.To); err != nil {
			return err
		}
	}
	return nil
}

func (m *model) announced(s state, at *moment) func(Store) uint64 {
	return func(st Store) uint64 {
		i := st - 1
		seen, oldest := uint64(s.node[i]), ^uint64(0)
		if s.node[i] == upToDate {
			seen = at.now()
		}
		if s.share[i] >= admitted {
			oldest = uint64(s.share[i] - admitted)
		}
		return m.announce(seen, oldest)
	}
}

func (m *model) catchUps(s state, at *moment) error {
	for i := range s.node {
		if !m.used[i] || s.node[i] == upToDate {
			continue
		}
		rev := int(s.node[i]) + 1
		for rev <= len(at.tables) && !m.everyRevision && !at.changed[rev-1] {
			rev++
		}
		if rev > len(at.tables) {
			continue
		}
		to := s
		to.node[i] = uint8(rev)
		if err := m.exploreStep(to, "store %d sees %d", i+1, rev); err != nil {
			return err
		}
	}
	return nil
}

// sends explores sending the sample from every revision that a sender can be at. Within
// one epoch, only the first and last revision are tried.
func (m *model) sends(s state, at *moment) error {
	for from := 1; from <= len(at.tables); from++ {
		if !at.changed[from-1] && from < len(at.tables) && !at.changed[from] {
			continue
		}
		slot := at.tables[from-1].Slot(0)
		if slot.Replicas.Len() < slot.Quorum {
			continue
		}
		to := s
		to.from, to.sent = uint8(from), uint8(len(at.tables))
		for i := range to.node {
			if slot.Replicas.Has(Store(i + 1)) {
				to.share[i] = onTheWay
			} else {
				to.node[i] = upToDate
			}
		}
		for e := range at.table().Past() {
			if e.From == slot.Changed && e.Closed != 0 {
				to.held = 0
			}
		}
		if err := m.exploreStep(to, "at %d a sender that saw %d sends to %v", at.now(), from, slot.Replicas.Append(nil)); err != nil {
			return err
		}
	}
	return nil
}

// shares explores advancing the write by one step on each of the stores that it was sent
// to.
func (m *model) shares(s state, at *moment) error {
	for i, life := range s.share {
		st := Store(i + 1)
		to := s
		switch {
		case life == onTheWay:
			rev := uint64(s.node[i])
			switch m.fence(holding(at, st, rev), claim(at, st, uint64(s.from), 0), 0) {
			case Pass:
				to.share[i] = admitted + uint8(rev)
			case Stale:
				to.share[i] = failed
			case Behind:
				continue
			}
			if err := m.exploreStep(to, "the share reaches store %d, which is at %d: admitted %t", st, rev, to.share[i] != failed); err != nil {
				return err
			}
		case life >= admitted:
			to.share[i] = stored
			if err := m.exploreStep(to, "store %d stores it", st); err != nil {
				return err
			}
			to.share[i] = failed
			if err := m.exploreStep(to, "store %d fails to store it", st); err != nil {
				return err
			}
		}
	}
	return nil
}

func (m *model) epochOf(s state) Slot { return m.moments[s.moment].tables[s.from-1].Slot(0) }

func (m *model) holders(s state) uint8 {
	var mask uint8
	for i, life := range s.share {
		if life == stored {
			mask |= 1 << i
		}
	}
	return mask
}

// settle acknowledges the write as soon as it has reached its quorum.
func (m *model) settle(s state) state {
	if bits.OnesCount8(m.holders(s)) < m.epochOf(s).Quorum {
		return s
	}
	s.acked = true
	for i := range s.share {
		s.node[i] = upToDate
		if s.share[i] != stored {
			s.share[i] = noShare
		}
	}
	return s
}

// hopeless reports whether the write can no longer reach its quorum.
func (m *model) hopeless(s state) bool {
	n := 0
	for _, life := range s.share {
		if life == onTheWay || life == stored || life >= admitted {
			n++
		}
	}
	return n < m.epochOf(s).Quorum
}
