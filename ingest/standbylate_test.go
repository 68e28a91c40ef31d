package ingest

import (
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// The standby of an HA pair notices that the scrape target is gone one scrape before the preferred
// sender does, and its queue lags by less than the failover timeout.
func TestASeriesEndsIfTheStandbysEarlierMarkerArrivesLast(t *testing.T) {
	onThreeNodes(t, "live", func(t *testing.T, p *pairBed) {
		a, b := every(15, 0, 120), every(15, 7, 97)
		a[135], b[112] = marker, marker
		t0 := now()
		for s := range int64(200) {
			if v, ok := a[s]; ok {
				p.nodes[0].mustPost(valued("a", t0+s*1000, v), http.StatusNoContent)
			}
			if v, ok := b[s-25]; ok {
				p.nodes[1].mustPost(valued("b", t0+(s-25)*1000, v), http.StatusNoContent)
			}
			time.Sleep(time.Until(time.UnixMilli(t0 + (s+1)*1000)))
		}
		values, markers := p.held(t0)
		require.NotEmpty(t, markers, "both senders have ended the series: %v", values)
		require.Greater(t, slices.Max(markers), slices.Max(values))
	})
}

func TestAnOnlySendersLateSamplesAreStoredAfterARestart(t *testing.T) {
	onThreeNodes(t, "out of order", func(t *testing.T, p *pairBed) {
		t0 := now() - 10*time.Minute.Milliseconds()
		p.backlog("a", t0, every(30, 0, 120))
		p.forgetCoverage()
		p.backlog("a", t0, every(30, 15, 120))
		values, _ := p.held(t0)
		require.Len(t, values, 9)
	})
}
