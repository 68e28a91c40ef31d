package fanout

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
)

func TestABlockedMemberDelaysNoReport(t *testing.T) {
	for name, c := range map[string]struct {
		link         *clusterpb.Link
		ownDiskHangs bool
		want         error
	}{
		"broken link":         {link: &clusterpb.Link{Broken: true, Error: "timeout"}, want: errBrokenLink},
		"hung disk":           {link: &clusterpb.Link{DiskHangs: true}, want: errHungDisk},
		"all disks hang":      {link: &clusterpb.Link{DiskHangs: true}, ownDiskHangs: true},
		"one lost ping":       {link: &clusterpb.Link{Error: "timeout"}},
		"responds again":      {link: &clusterpb.Link{Broken: true}},
		"the other direction": {link: &clusterpb.Link{BrokenInbound: true}},
		"restarted":           {link: &clusterpb.Link{Broken: true, Error: "timeout", Process: 7}},
	} {
		t.Run(name, func(t *testing.T) {
			testkit.Bubble(t, func(t *testing.T) {
				b := newLateFixture(t)
				c.link.Node = "n2"
				check := &clusterpb.SelfCheck{DiskHangs: c.ownDiskHangs, FaultyLinks: []*clusterpb.Link{c.link}}
				b.question.group.cfg.Health = func() []*clusterpb.Health {
					return []*clusterpb.Health{{Report: &clusterpb.Report{Node: "n1", SelfCheck: check}}, {Report: &clusterpb.Report{Node: "n2"}}}
				}
				missing, _ := b.report(t.Context())
				_, err := b.question.Do(t.Context(), "n2", greeting{})
				require.ErrorIs(t, err, c.want)
				if c.want == nil {
					require.Empty(t, missing)
					return
				}
				require.Equal(t, []string{"n2"}, missing)
				require.Zero(t, b.asked.Load())
			})
		})
	}
}
