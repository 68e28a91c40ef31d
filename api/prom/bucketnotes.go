package prom

import (
	"cmp"
	"slices"
	"strings"

	"github.com/muster-metrics/muster/api/cause"
	"github.com/muster-metrics/muster/ring"
)

// bucketNote is a message about one read of the bucket.
type bucketNote struct {
	text   string
	length int64 // of the read's period
}

// addNotes keeps, of each kind, the message of the longest read. The choice does not depend on the order of the reads,
// which differs with the result cache and the speed of the bucket.
func addNotes[Kind comparable](kept map[Kind]bucketNote, period ring.Period, texts map[Kind]string) {
	for kind, text := range texts {
		note := bucketNote{text, period.End - period.Begin}
		old, exists := kept[kind]
		if !exists || cmp.Or(cmp.Compare(old.length, note.length), strings.Compare(note.text, old.text)) < 0 {
			kept[kind] = note
		}
	}
}

// note adds the warnings and info messages of a read to the response, which has one of each kind.
func (b *bucketReads) note(period ring.Period, warnings map[cause.Code]string, infos map[string]string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.warned == nil {
		b.warned = map[cause.Code]bucketNote{}
		b.informed = map[string]bucketNote{}
	}
	addNotes(b.warned, period, warnings)
	addNotes(b.informed, period, infos)
}

// warnings returns the warnings about the bucket, in a fixed order.
func (b *bucketReads) warnings() (all warningList) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for code, note := range b.warned {
		all.add(code, note.text)
	}
	slices.SortFunc(all, func(a, b warning) int { return strings.Compare(a.text, b.text) })
	return all
}

// infos returns the info messages that state which times were read from the bucket.
func (b *bucketReads) infos(throughGateway bool) (texts []string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.used {
		text := "samples up to " + timeText(b.until) + " were also read from the bucket"
		if throughGateway {
			text += ", through a Store Gateway"
		}
		texts = append(texts, text)
	}
	var others []string
	for _, note := range b.informed {
		others = append(others, note.text)
	}
	slices.Sort(others)
	return append(texts, others...)
}
