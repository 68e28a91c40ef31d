package ingest

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// If a series has only a few stored samples, the time between them may span missed scrapes, so HA
// deduplication must not use it as the scrape interval.
func TestAGapBetweenStoredSamplesIsNotTakenForTheInterval(t *testing.T) {
	for _, a := range []scrapes{{0: 1, 300: 1}, {0: 1, 120: 1, 420: 1}} {
		onThreeNodes(t, fmt.Sprint(len(a), " samples"), func(t *testing.T, p *pairBed) {
			t0 := now() - 10*time.Minute.Milliseconds()
			p.backlog("a", t0, a)
			p.forgetCoverage()
			p.backlog("b", t0, every(15, 7, 500))
			values, _ := p.held(t0)
			require.LessOrEqual(t, widest(values), int64(22), "%v", values)
		})
	}
}

func TestCoveredSamplesAreFsyncedIfTheTenantAsksForIt(t *testing.T) {
	for from := range uint64(2) {
		onThreeNodes(t, fmt.Sprint("from revision ", from), func(t *testing.T, p *pairBed) {
			t0 := now() - 10*time.Minute.Milliseconds()
			p.backlog("a", t0, every(15, 0, 500))
			p.change(func() { p.tenant.FsyncFrom = from })
			p.backlog("b", t0, every(15, 7, 400))
			synctest.Wait()
			for _, n := range p.nodes {
				require.Equal(t, from != 0, n.storage.syncs > 0)
			}
		})
	}
}
