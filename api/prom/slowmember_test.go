package prom

import (
	"context"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/read"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// slowAfter declares one member slow after a delay.
func slowAfter(t *testing.T, slow string, delay time.Duration) read.Awaited {
	awaited, cancel := context.WithTimeout(t.Context(), delay)
	t.Cleanup(cancel)
	return func(node string) context.Context {
		if node == slow {
			return awaited
		}
		return t.Context()
	}
}

// hungReader accepts selects, and never responds.
type hungReader struct{ peerpb.UnimplementedReadServer }

func (hungReader) Select(_ *peerpb.SelectRequest, s peerpb.Read_SelectServer) error {
	<-s.Context().Done()
	return s.Context().Err()
}

func TestARunningQueryStopsWaitingForASlowMember(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		began := time.Now()
		b := newTestCluster(t, 3, 3, func(c *Config) { c.Awaited = slowAfter(t, "n3", time.Second) })
		b.members[1].write(b.AddTenant("a"), labels.FromStrings("__name__", "m"), sample{ms(0), 7})
		b.members[2].Stop()
		b.members[2].serve(hungReader{})
		require.Empty(t, requireRuleValue(t, RuleReads{API: b.members[0].api}, "m", 7))
		require.Less(t, time.Since(began), 2*time.Second)
	})
}

func TestASlowMemberStillVotesOnAConflict(t *testing.T) {
	for _, values := range [][]float64{{9, 5, 5}, {5, 9, 9}} {
		testkit.Bubble(t, func(t *testing.T) {
			b := newTestCluster(t, 3, 3, func(c *Config) { c.Awaited = slowAfter(t, "n3", 0) })
			key := b.AddTenant("a")
			for i, m := range b.members {
				m.write(key, labels.FromStrings("__name__", "m"), sample{ms(0), values[i]})
			}
			require.Empty(t, requireRuleValue(t, RuleReads{API: b.members[0].api}, "m", values[2]))
		})
	}
}
