package generation

import (
	"testing"
	"time"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

func TestReportsAreComparedWithWhatIsKnownOfTheirDirectory(t *testing.T) {
	now := time.Now()
	known := Seen{Store: []byte{1}, Generation: 10, Process: 1, heard: now.Add(-time.Second)}
	silent := known
	silent.heard = now.Add(-time.Minute)
	for _, c := range []struct {
		name       string
		known      Seen
		generation uint64
		process    uint64
		store      byte
		want       Standing
	}{
		{"nothing is known", Seen{}, 10, 1, 1, Current},
		{"the same process", known, 11, 1, 1, Current},
		{"a late report", known, 9, 1, 1, Current},
		{"no generation", known, 0, 2, 1, Current},
		{"another directory", known, 1, 2, 2, Current},
		{"a restart a moment ago", known, 11, 2, 1, Restarted},
		{"a restart", silent, 11, 2, 1, Current},
		{"another start of the same copy", silent, 10, 2, 1, Older},
		{"a copy beside its original", known, 9, 2, 1, Copied},
		{"a directory that went back", silent, 9, 2, 1, Older},
	} {
		r := &clusterpb.Report{Generation: c.generation, Process: c.process, StoreId: []byte{c.store}}
		if got := c.known.compare(r, now, 3*time.Second); got != c.want {
			t.Errorf("%s: %d, want %d", c.name, got, c.want)
		}
	}
}
