package wire

import (
	"bytes"
	"slices"
	"strings"

	"github.com/prometheus/prometheus/model/labels"
)

// Grouping says by which labels series name their sender and its group.
type Grouping struct {
	ReplicaLabel  string
	ClusterLabels []string
	// Accept is asked once for each sender of a batch. The series of one that it accepts lose the
	// replica label.
	Accept func(Sender) bool
}

// Sender is one of several senders of the same series.
type Sender struct {
	// Group is the values of the cluster labels, with commas between them. Name is the value of the
	// replica label.
	Group, Name string
}

// SenderOf returns the sender of a series that has all the labels.
func (g *Grouping) SenderOf(ls labels.Labels) Sender {
	var values []string
	for _, name := range g.ClusterLabels {
		values = append(values, ls.Get(name))
	}
	return Sender{Group: strings.Join(values, ","), Name: ls.Get(g.ReplicaLabel)}
}

// NoSender is the sender of series that are kept as they came.
const NoSender = -1

// Senders says who sent the series of a batch. It is empty without a Grouping.
type Senders struct {
	// List has the accepted senders, and Of the index in it for each series, or NoSender.
	List []Sender
	Of   []int32
	// Incomplete counts the samples of series that have only some of the labels, and NotAccepted those of
	// senders that were not accepted.
	Incomplete, NotAccepted int
}

// senderFinder finds the senders of the series of one batch.
type senderFinder struct {
	values, last [][]byte // of the replica label and the cluster labels: of this series, and of the one before
	lastSender   int32
	known        map[Sender]int32
	// span is the labels of the series before, from behind its first one to the last that was looked for. The
	// next series mostly has the same there. from and to are where the replica label is in it.
	span     []byte
	from, to int
}

// takeSender notes the sender of the last frame, whose labels begin at an offset, and removes the replica
// label. It returns the size of the labels that remain.
func (w *walker) takeSender(at, size, samples int) int {
	f, s, labels := &w.senders, &w.b.Senders, w.b.Frames[at:at+size]
	_, rest, _ := nextString(labels)
	_, rest, _ = nextString(rest)
	first := size - len(rest)
	if len(f.span) == 0 || !bytes.HasPrefix(rest, f.span) {
		if found := f.read(w.lim.Grouping, labels, first); found < len(f.values) {
			if s.Of = append(s.Of, NoSender); found > 0 {
				s.Incomplete += samples
			}
			return size
		}
		f.find(w.lim.Grouping, s)
	}
	if s.Of = append(s.Of, f.lastSender); f.lastSender == NoSender {
		s.NotAccepted += samples
		return size
	}
	at += first
	w.b.Frames = append(w.b.Frames[:at+f.from], w.b.Frames[at+f.to:]...)
	return size - (f.to - f.from)
}

// read sets values, span, from and to for labels whose first one has so many bytes. It returns how many values it
// has found.
func (f *senderFinder) read(g *Grouping, labels []byte, first int) (found int) {
	if f.values == nil {
		f.values, f.last, f.known = make([][]byte, 1+len(g.ClusterLabels)), make([][]byte, 1+len(g.ClusterLabels)), map[Sender]int32{}
	}
	rest, inFirst := labels, false
	for len(rest) > 0 && found < len(f.values) {
		name, tail, _ := nextString(rest)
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
	if f.span = f.span[:0]; found == len(f.values) && !inFirst {
		f.span = append(f.span, labels[first:len(labels)-len(rest)]...)
	}
	return found
}

// find sets lastSender to the sender that values name.
func (f *senderFinder) find(g *Grouping, s *Senders) {
	if slices.EqualFunc(f.values, f.last, bytes.Equal) {
		return
	}
	for k, value := range f.values {
		f.last[k] = append(f.last[k][:0], value...)
	}
	who := Sender{Group: string(bytes.Join(f.values[1:], []byte{','})), Name: string(f.values[0])}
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
