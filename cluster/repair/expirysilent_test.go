package repair

import (
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// The repairing node restarts while the other nodes cannot report that their expired samples still
// await upload.
func TestExpiredSamplesAreCopiedOnceTheirSourcesReturn(t *testing.T) {
	for absence, change := range map[string]func(*clusterpb.Health){
		"never heard":      func(h *clusterpb.Health) { h.LastContactMs = -1 },
		"replaying":        func(h *clusterpb.Health) { h.LastContactMs, h.Report.Replaying = 10, true },
		"silent for hours": func(h *clusterpb.Health) { h.LastContactMs = (77 * time.Hour).Milliseconds() },
	} {
		for _, cause := range []string{"lost disk", "gap", "missed writes"} {
			t.Run(absence+", "+cause, func(t *testing.T) {
				withCopiedEpochs(t, 3, 3, func(t *testing.T, b *testCluster) {
					switch from := b.expireUnshipped("n3"); cause {
					case "lost disk":
						b.loseDisk(2, time.Now())
						b.assign()
					case "gap":
						require.NoError(t, b.nodes[2].DB.Gaps().Declare(from, from.Add(time.Minute)))
					default:
						b.missing("n3", "n3", from, 2)
					}
					time.Sleep(24 * time.Hour)
					n3, away := b.nodes[2], true
					cfg := n3.healer.cfg
					cfg.Reg, cfg.EarliestTime = prometheus.NewRegistry(), time.Now
					cfg.Health = func() []*clusterpb.Health {
						all := b.health()
						for i := 0; away && i < len(all); i++ {
							all[i].Report.UnshippedExpiryMs = 0
							if i < 2 {
								change(all[i])
							}
						}
						return all
					}
					n3.healer = New(cfg)
					n3.copier = NewCopier(n3.healer)
					n3.copier.checkSpace = nil
					for _, away = range []bool{true, false} {
						b.down["n1"], b.down["n2"] = away, away
						clear(n3.healer.gapAttempts)
						_, _, _ = n3.healer.round(t.Context()), n3.healer.fillGaps(t.Context()), b.pass(n3)
					}
					b.requireCopies(series, 60)
				})
			})
		}
	}
}
