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
}

// takeSender notes the sender of the last frame, whose labels begin at an offset, and removes the replica
// label. It returns the size of the labels that remain.
func (w *walker) takeSender(at, size, samples int) int {
	g, f, s := w.lim.Grouping, &w.senders, &w.b.Senders
	if f.values == nil {
		f.values, f.last, f.known = make([][]byte, 1+len(g.ClusterLabels)), make([][]byte, 1+len(g.ClusterLabels)), map[Sender]int32{}
	}
	found, from, to := f.read(g, w.b.Frames[at:at+size])
	sender := int32(NoSender)
	if found == len(f.values) {
		if sender = f.find(g, s); sender == NoSender {
			s.NotAccepted += samples
		}
	} else if found > 0 {
		s.Incomplete += samples
	}
	s.Of = append(s.Of, sender)
	if sender == NoSender {
		return size
	}
	w.b.Frames = append(w.b.Frames[:at+from], w.b.Frames[at+to:]...)
	return size - (to - from)
}

// read sets values. It returns how many it has found, and where the replica label is.
func (f *senderFinder) read(g *Grouping, labels []byte) (found, from, to int) {
	for rest := labels; len(rest) > 0 && found < len(f.values); {
		name, tail, _ := nextString(rest)
		value, tail, _ := nextString(tail)
		if string(name) == g.ReplicaLabel {
			f.values[0], from, to = value, len(labels)-len(rest), len(labels)-len(tail)
			found++
		}
		for k, want := range g.ClusterLabels {
			if string(name) == want {
				f.values[1+k] = value
				found++
			}
		}
		rest = tail
	}
	return found, from, to
}

// find returns the sender that values name. Nearly always it is that of the series before.
func (f *senderFinder) find(g *Grouping, s *Senders) int32 {
	if slices.EqualFunc(f.values, f.last, bytes.Equal) {
		return f.lastSender
	}
	for k, value := range f.values {
		f.last[k] = append(f.last[k][:0], value...)
	}
	who := Sender{Group: string(bytes.Join(f.values[1:], []byte{','})), Name: string(f.values[0])}
	var known bool
	if f.lastSender, known = f.known[who]; known {
		return f.lastSender
	}
	f.lastSender = NoSender
	if g.Accept(who) {
		f.lastSender = int32(len(s.List))
		s.List = append(s.List, who)
	}
	f.known[who] = f.lastSender
	return f.lastSender
}
