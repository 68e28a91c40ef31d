package ingest

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestAHealthyPairRecordsNoFill(t *testing.T) {
	onPairBeds(t, func(t *testing.T, p *pairBed) {
		a, b := p.scrapers("up")
		p.play(10*time.Minute, a, b)
		g, _ := p.group()
		require.Zero(t, g.FilledUntilMs, "so the replicas are not asked about a backlog of the preferred sender")
	})
}

// After an outage, the preferred HA sender's backlog is deduplicated against a standby's samples only
// if the Raft state records that those samples were stored during the outage.
func TestAFillIsRecordedAlsoIfTheLeaderComesLater(t *testing.T) {
	for name, leaderless := range map[string]bool{"with a leader": false, "without a leader": true} {
		onThreeNodes(t, name, func(t *testing.T, p *pairBed) {
			t0 := now() - 10*time.Minute.Milliseconds()
			p.backlog("a", t0, every(15, 0, 60))
			p.change(func() { p.leaderless = leaderless })
			p.backlog("b", t0, every(15, 1, 91))
			p.change(func() { p.leaderless = false })
			time.Sleep(time.Second)
			g, _ := p.group()
			require.Equal(t, "a", g.Preferred)
			require.Greater(t, g.FilledUntilMs, t0+91_000)
			p.backlog("a", t0, every(15, 75, 120))
			values, _ := p.held(t0)
			require.Equal(t, []int64{0, 15, 30, 45, 60, 76, 91, 105, 120}, values)
		})
	}
}
