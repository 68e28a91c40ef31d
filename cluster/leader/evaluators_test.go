package leader

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

func (f testFacts) silentFor(d time.Duration, names ...string) {
	for _, name := range names {
		c := f.heard.ByNode[name]
		c.Heard = f.now.Add(-d)
		f.heard.ByNode[name] = c
	}
}

func TestWhoEvaluatesRules(t *testing.T) {
	for _, c := range []struct {
		what   string
		change func(testFacts)
		want   string
	}{
		{"new members wait", func(testFacts) {}, "n1 n2 n3"},
		{"a member has been live for a minute", func(f testFacts) { f.heardSince("n4", time.Minute) }, "n1 n2 n3 n4"},
		{"a short silence", func(f testFacts) { f.silentFor(14*time.Second, "n2") }, "n1 n2 n3"},
		{"a long silence", func(f testFacts) { f.silentFor(15*time.Second, "n2") }, "n1 n3"},
		{"one evaluator is left", func(f testFacts) { f.silentFor(time.Minute, "n2", "n3") }, "n1 n4 n5"},
		{"a drain", func(f testFacts) { f.drain("n3", 1) }, "n1 n2"},
		{"a restarted member replays its WAL", func(f testFacts) { f.heard.ByNode["n2"].Report.Ruler.Ready = false }, "n1 n3"},
		{"a new leader has no reports yet", func(f testFacts) {
			clear(f.heard.ByNode)
			f.heard.Began = f.now
		}, "n1 n2 n3"},
	} {
		t.Run(c.what, func(t *testing.T) {
			f := newAbsenceFacts(t)
			f.apply(&clusterpb.Command{Change: &clusterpb.Command_SetEvaluators{SetEvaluators: &clusterpb.SetEvaluators{Nodes: []string{"n1", "n2", "n3"}}}})
			for _, m := range f.st.Members() {
				f.reports(m.GetName(), func(r *clusterpb.Report) { r.Ruler = &clusterpb.RulerStatus{Ready: true} })
				f.heardSince(m.GetName(), 59*time.Second)
			}
			c.change(f)
			require.Equal(t, c.want, strings.Join(evaluatorsOf(f.Facts), " "))
		})
	}
}
