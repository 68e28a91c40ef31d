package state

import (
	"cmp"
	"time"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// Durations in milliseconds.
const (
	second int64 = 1000
	minute       = 60 * second
	hour         = 60 * minute
	Day          = 24 * hour
)

// Settings returns the cluster settings, or nil before the cluster is created.
func (s *settingsValue) Settings() *clusterpb.Settings { return s.settings }

// DefaultSettings returns the settings of a new cluster. Start from these to build custom settings,
// because an omitted bool means false.
func DefaultSettings() *clusterpb.Settings {
	ms := func(v int64) *int64 { return &v }
	return &clusterpb.Settings{
		DefaultTenant:     "default-tenant",
		TenantLabel:       "tenant_id",
		ReplicaLabel:      "receive_replica",
		TenantAuth:        clusterpb.TenantAuth_AUTH_TOKEN,
		AutoCreateTenants: true,
		MaxTenants:        10_000,
		TenantDefaults: &clusterpb.TenantSpec{
			RetentionMs:        ms(15 * Day),
			OutOfOrderWindowMs: ms(2 * hour),
			FutureWindowMs:     ms(10 * minute),
			Limits: &clusterpb.Limits{
				LabelNamesPerSeries: ms(64),
				LabelNameLength:     ms(1024),
				LabelValueLength:    ms(4096),
				Exemplars:           ms(100_000),
			},
		},
		DeadAfterMs:         30 * minute,
		MoveSeriesPerSecond: 20_000,
	}
}

// Values of the setting history. Apply does not know that new clusters get HistoryManage, because it must give
// the same result for the commands of older releases.
const (
	HistoryOff    = "off"
	HistoryRead   = "read"
	HistoryManage = "manage"
)

// HistoryOf returns the setting history.
func HistoryOf(s *clusterpb.Settings) string { return cmp.Or(s.GetHistory(), HistoryOff) }

// FoldsQueries reports whether the setting query_folding is on.
func FoldsQueries(st *State) bool {
	return st.Settings() == nil || st.Settings().QueryFolding == nil || st.Settings().GetQueryFolding()
}

// CachesResults reports whether the setting query_cache is on.
func CachesResults(st *State) bool {
	return st.Settings() == nil || st.Settings().QueryCache == nil || st.Settings().GetQueryCache()
}

// QuerySettings limit the queries of each node.
type QuerySettings struct {
	// Timeout is the maximum duration of a query, including sending the response.
	Timeout time.Duration
	// Samples is how many samples one query may hold in memory.
	Samples int64
	// Concurrency is how many queries a node runs at once.
	Concurrency int64
}

// DefaultQuerySettings returns the values for query settings that are not set. They are not stored,
// so that a state without these fields keeps its encoding.
func DefaultQuerySettings() QuerySettings {
	return QuerySettings{Timeout: 2 * time.Minute, Samples: 50_000_000, Concurrency: 20}
}

// QuerySettings returns the current query limits with defaults applied.
func (s *settingsValue) QuerySettings() QuerySettings {
	q := DefaultQuerySettings()
	c := s.Settings()
	if c == nil {
		return q
	}
	if c.QueryTimeoutMs != nil {
		q.Timeout = time.Duration(c.GetQueryTimeoutMs()) * time.Millisecond
	}
	if c.QuerySamples != nil {
		q.Samples = c.GetQuerySamples()
	}
	if c.QueryConcurrency != nil {
		q.Concurrency = c.GetQueryConcurrency()
	}
	return q
}
