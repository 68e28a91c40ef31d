package admin

import (
	"time"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// querySettings are the per-node query limits.
type querySettings struct {
	QueryTimeout     *duration `json:"query_timeout"`
	QuerySamples     *int64    `json:"query_samples"`
	QueryConcurrency *int64    `json:"query_concurrency"`
}

func querySettingsOf(st *state.State) querySettings {
	q := st.QuerySettings()
	timeout := durationOf(q.Timeout.Milliseconds())
	return querySettings{&timeout, &q.Samples, &q.Concurrency}
}

// apply writes the limits into the settings. Defaults are stored as nil, so that settings that
// are read and written back do not change the state, even in a cluster of an older version.
func (q querySettings) apply(s *clusterpb.Settings) error {
	timeout, err := q.QueryTimeout.milliseconds("query_timeout")
	if err != nil {
		return err
	}
	usual := state.DefaultQuerySettings()
	s.QueryTimeoutMs = nilIfDefault(timeout, int64(usual.Timeout/time.Millisecond))
	s.QuerySamples = nilIfDefault(q.QuerySamples, usual.Samples)
	s.QueryConcurrency = nilIfDefault(q.QueryConcurrency, usual.Concurrency)
	return nil
}

// nilIfDefault returns n, or nil if n is the default, so that reading the settings and writing them
// back does not change the state.
func nilIfDefault(n *int64, usual int64) *int64 {
	if n == nil || *n == usual {
		return nil
	}
	return n
}
