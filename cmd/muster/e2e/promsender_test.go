package e2e

import (
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/storage/remote"
	"github.com/prometheus/prometheus/tsdb/agent"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
)

// promSender consists of the WAL, queue and remote-write client of a Prometheus agent. Its
// remote_write entries can be replaced, as in a configuration reload.
type promSender struct {
	t      *testing.T
	db     *agent.DB
	queues *remote.Storage
	tenant string
	reg    *prometheus.Registry
	remote string // extra YAML lines for each remote_write entry

	mu     sync.Mutex
	rounds []int64 // timestamps of the scrapes, each of which has senderBatch series
}

const senderBatch = 15

// newPromSender starts an in-process Prometheus sender. The flush argument is the time that a
// removed remote_write entry has to send the samples it has read from the WAL; Prometheus' default
// is one minute.
func newPromSender(t *testing.T, tenant string, flush time.Duration) *promSender {
	t.Helper()
	dir, reg, log := t.TempDir(), prometheus.NewRegistry(), testLog(t, 0)
	s := &promSender{t: t, tenant: tenant, reg: reg}
	s.queues = remote.NewStorage(log, reg, func() (int64, error) { return 0, nil }, dir, flush, idleScrapes{}, false, false, false)
	var err error
	s.db, err = agent.Open(log, reg, s.queues, dir, agent.DefaultOptions())
	require.NoError(t, err)
	s.db.SetWriteNotified(s.queues)
	t.Cleanup(func() { require.NoError(t, errors.Join(s.db.Close(), s.queues.Close())) })
	return s
}

// reload replaces the remote_write entries.
func (s *promSender) reload(doors ...string) {
	s.t.Helper()
	text := "remote_write:\n"
	for _, door := range doors {
		text += fmt.Sprintf(`
- url: http://%s/api/v1/receive
  headers: {THANOS-TENANT: %s}
  metadata_config: {send: false}
  queue_config: {batch_send_deadline: 50ms, min_backoff: 30ms, max_backoff: 100ms}
  %s
`, door, s.tenant, s.remote)
	}
	conf, err := config.Load(text, testLog(s.t, 0))
	require.NoError(s.t, err)
	require.NoError(s.t, s.queues.ApplyConfig(conf))
}

// scrape appends one sample to each series and returns the timestamp.
func (s *promSender) scrape() int64 {
	s.t.Helper()
	s.mu.Lock()
	defer s.mu.Unlock()
	at := time.Now().UnixMilli()
	if n := len(s.rounds); n > 0 {
		at = max(at, s.rounds[n-1]+1)
	}
	app := s.db.Appender(s.t.Context())
	for _, one := range batch("up", senderBatch, at) {
		_, err := app.Append(0, one.labels, one.t, one.v)
		require.NoError(s.t, err)
	}
	require.NoError(s.t, app.Commit())
	s.rounds = append(s.rounds, at)
	return at
}

// reached scrapes until the cluster holds all series of one scrape, and returns that
// scrape's timestamp. Several scrapes may be needed, because a new remote_write entry starts
// shortly after the reload and sends only samples appended after that.
func (s *promSender) reached(b *bed) (since int64) {
	s.t.Helper()
	begun := s.scrape()
	testkit.Eventually(b.t, "samples from "+fmt.Sprint(begun)+" on arrive", func() error {
		at := s.scrape()
		s.queues.Notify()
		since = 0
		for t, n := range b.times(s.tenant) {
			if t >= begun && n == senderBatch && (since == 0 || t < since) {
				since = t
			}
		}
		if since == 0 {
			return fmt.Errorf("none until %d", at)
		}
		return nil
	})
	return since
}

// times returns, for each timestamp, the number of a tenant's series for which the
// cluster stores a sample.
func (b *bed) times(tenant string) map[int64]int {
	b.t.Helper()
	seen := map[string]map[int64]bool{}
	for i := range b.nodes {
		for name, points := range b.stored(i, tenant) {
			if seen[name] == nil {
				seen[name] = map[int64]bool{}
			}
			for _, p := range points {
				seen[name][p.t] = true
			}
		}
	}
	out := map[int64]int{}
	for _, points := range seen {
		for t := range points {
			out[t]++
		}
	}
	return out
}
