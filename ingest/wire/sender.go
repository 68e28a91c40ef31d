package wire

import (
	"bytes"
	"slices"
	"strings"

	"github.com/prometheus/prometheus/model/labels"
)

// Grouping configures the labels that identify the HA sender of a series and the sender's group.
type Grouping struct {
	ReplicaLabel  string
	ClusterLabels []string
	// Suffix ends the name of each group.
	Suffix string
	// Accept is called once for each sender of a batch. The replica label is removed from the
	// series of accepted senders.
	Accept func(Sender) bool
}

// Sender identifies one of several identical (HA) senders of the same series.
type Sender struct {
	// Group is the comma-separated values of the cluster labels, followed by Grouping.Suffix. Name is the value of the
	// replica label.
	Group, Name string
}

// SenderOf returns the sender of a series, which must have the replica label and all cluster
// labels.
func (g *Grouping) SenderOf(ls labels.Labels) Sender {
	var values []string
	for _, name := range g.ClusterLabels {
		values = append(values, ls.Get(name))
	}
	return Sender{Group: strings.Join(values, ",") + g.Suffix, Name: ls.Get(g.ReplicaLabel)}
}

// NoSender is the sender index of series that are stored unchanged, without deduplication.
const NoSender = -1

// Senders identifies the HA sender of each series in a batch. It is empty if Limits.Grouping is
// nil, that is, without HA deduplication.
type Senders struct {
	// List holds the accepted HA senders. The Of slice has one element per series: the index of its
	// sender in List, or NoSender.
	List []Sender
	Of   []int32
	// Incomplete counts the samples of series that have some, but not all, of the HA replica and
	// cluster labels. NotAccepted counts the samples of senders that Grouping.Accept rejected.
	Incomplete, NotAccepted int
}

// senderFinder identifies the HA sender of each series in one batch from its replica and cluster
// labels.
type senderFinder struct {
	values, last [][]byte // values of the replica and cluster labels in the current and the previous series
	lastSender   int32
	greatest     string // the name that sorts last among the replica and cluster labels
	known        map[Sender]int32
	// span caches the previous series' encoded labels, from the second label through the
	// last HA replica or cluster label. The next series usually has the same bytes there, and thus
	// the same sender. The from and to offsets delimit the replica label within span.
	span     []byte
	from, to int
}

// takeSender records the HA sender of the series that was just encoded, and removes the replica
// label from its labels, which start at the given offset. It returns the size of the remaining
// labels.
func (w *walker) takeSender(at, size, samples int) int {
	f, s, labels := &w.senders, &w.b.Senders, w.b.Frames[at:at+size]
	_, rest, _ := nextString(labels)
	_, rest, _ = nextString(rest)
	first := size - len(rest)
	if len(f.span) == 0 || !bytes.HasPrefix(rest, f.span) {
		if found := f.read(w.lim.Grouping, labels, first); found < len(f.values) {
			s.Of = append(s.Of, NoSender)
			if found > 0 {
				s.Incomplete += samples
			}
			return size
		}
		f.find(w.lim.Grouping, s)
	}
	s.Of = append(s.Of, f.lastSender)
	if f.lastSender == NoSender {
		s.NotAccepted += samples
		return size
	}
	at += first
	w.b.Frames = append(w.b.Frames[:at+f.from], w.b.Frames[at+f.to:]...)
	return size - (f.to - f.from)
}

// read extracts the values and positions of the HA replica and cluster labels from
// encoded labels into f, and returns how many of them it found. The last argument is the encoded
// size of the series' first label.
func (f *senderFinder) read(g *Grouping, labels []byte, first int) (found int) {
	if f.values == nil {
		f.values, f.last, f.known = make([][]byte, 1+len(g.ClusterLabels)), make([][]byte, 1+len(g.ClusterLabels)), map[Sender]int32{}
		f.greatest = g.ReplicaLabel
		for _, name := range g.ClusterLabels {
			f.greatest = max(f.greatest, name)
		}
	}
	rest, inFirst := labels, false
	for len(rest) > 0 && found < len(f.values) {
		name, tail, _ := nextString(rest)
		if string(name) > f.greatest {
			break
		}
		value, tail, _ := nextString(tail)
		if string(name) == g.ReplicaLabel {
			f.values[0], f.from, f.to = value, len(labels)-len(rest)-first, len(labels)-len(tail)-first
			found++
		}
		for k, want := range g.ClusterLabels {
			if string(name) == want {
				f.values[1+k] = value
				found++
			}
		}
		inFirst, rest = inFirst || found > 0 && len(rest) == len(labels), tail
	}
	f.span = f.span[:0]
	if found == len(f.values) && !inFirst {
		f.span = append(f.span, labels[first:len(labels)-len(rest)]...)
	}
	return found
}

// find looks up the HA sender for the replica and cluster label values in f.values, and
// stores its index in f.lastSender.
func (f *senderFinder) find(g *Grouping, s *Senders) {
	if slices.EqualFunc(f.values, f.last, bytes.Equal) {
		return
	}
	for k, value := range f.values {
		f.last[k] = append(f.last[k][:0], value...)
	}
	who := Sender{Group: string(bytes.Join(f.values[1:], []byte{','})) + g.Suffix, Name: string(f.values[0])}
	var known bool
	if f.lastSender, known = f.known[who]; known {
		return
	}
	f.lastSender = NoSender
	if g.Accept(who) {
		f.lastSender = int32(len(s.List))
		s.List = append(s.List, who)
	}
	f.known[who] = f.lastSender
}
