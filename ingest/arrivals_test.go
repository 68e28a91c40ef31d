package ingest

import (
	"fmt"
	"net/http"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ingest/writetest"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// arrivalLog implements Arrivals.
type arrivalLog struct {
	mu    sync.Mutex
	lines []string
}

func (l *arrivalLog) Stored(tenant string, newest int64) {
	l.add(tenant, fmt.Sprint("stored ", newest-now()))
}
func (l *arrivalLog) Deferred(tenant string) { l.add(tenant, "deferred") }

func (l *arrivalLog) add(tenant, line string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if tenant == tenantID {
		l.lines = append(l.lines, line)
	}
}

func (l *arrivalLog) take() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	lines := l.lines
	l.lines = nil
	return lines
}

func TestOnlySendersCountAsArrivals(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		log := &arrivalLog{}
		var throttlers []*switchedThrottler
		b := newBed(t, 3, func(c *Config) {
			throttlers = append(throttlers, &switchedThrottler{})
			c.Tenants = throttlers[len(throttlers)-1]
			c.Arrivals = log
		})
		b.show(10, writetest.Table(t, 64, 3, 3, 2, 5))
		request := writetest.Samples(3, now()-9000, 1)
		request.Timeseries[1].Samples[0].Timestamp += 2000
		b.nodes[0].mustPost(request, http.StatusNoContent)
		require.Equal(t, []string{"stored -7000"}, log.take())

		b.nodes[0].writeResults(false, ruleResult("recorded"))
		require.Equal(t, http.StatusBadRequest, b.nodes[0].postRaw([]byte("garbage")).Code)
		require.Empty(t, log.take())

		for _, s := range throttlers[1:] {
			s.on.Store(true)
		}
		for _, n := range b.nodes[:2] { // deferred by the replicas, and on arrival
			n.mustPost(request, http.StatusServiceUnavailable)
			require.Equal(t, []string{"deferred"}, log.take())
		}
	})
}
