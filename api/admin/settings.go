package admin

import (
	"net/http"
	"time"

	"github.com/muster-metrics/muster/api/clusterstatus"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// settingsObject holds the cluster-wide settings. In a PUT, omitted fields are reset to their
// defaults, except that tenant_label, replica_label, history, ignored_external_labels, trusted_networks and
// tenant_defaults.durability are left unchanged.
type settingsObject struct {
	DefaultTenant          *string     `json:"default_tenant"`
	TenantLabel            *string     `json:"tenant_label"`
	ReplicaLabel           *string     `json:"replica_label"`
	TenantAuth             *string     `json:"tenant_auth"`
	TenantCertificateField *string     `json:"tenant_certificate_field"`
	SplitTenantLabel       *string     `json:"split_tenant_label"`
	KeepSplitLabel         *bool       `json:"keep_split_label,omitempty"`
	AutoCreateTenants      *bool       `json:"auto_create_tenants"`
	MaxTenants             *int64      `json:"max_tenants"`
	TenantDefaults         *specObject `json:"tenant_defaults"`
	DeadAfter              *duration   `json:"dead_after"`
	Maintenance            *bool       `json:"maintenance"`
	MoveSeriesPerSecond    *int64      `json:"move_series_per_second"`
	querySettings
	DeletionDelay *duration `json:"deletion_delay,omitempty"`
	History       *string   `json:"history,omitempty"`
	IgnoredLabels []string  `json:"ignored_external_labels,omitzero"`
	Trusted       []string  `json:"trusted_networks,omitzero"`
	Version       uint64    `json:"version"`
	provenance
}

var tenantAuths = map[clusterpb.TenantAuth]string{
	clusterpb.TenantAuth_AUTH_TOKEN:       "token",
	clusterpb.TenantAuth_AUTH_HEADER:      "header",
	clusterpb.TenantAuth_AUTH_CERTIFICATE: "certificate",
}

func parseTenantAuth(text string) (clusterpb.TenantAuth, error) {
	for auth, name := range tenantAuths {
		if name == text {
			return auth, nil
		}
	}
	return 0, bad("tenant_auth", "tenant_auth %q: want token, header or certificate", text)
}

func showSettings(st *state.State) (object, error) {
	s := st.Settings()
	auth, defaults, dead := tenantAuths[s.GetTenantAuth()], specOf(s.GetTenantDefaults()), durationOf(s.GetDeadAfterMs())
	return object{settingsObject{
		DeletionDelay: deletionDelayOf(st), History: historyOf(st), IgnoredLabels: clusterstatus.IgnoredLabelsOf(st), KeepSplitLabel: keepSplitLabelOf(st),
		DefaultTenant: &s.DefaultTenant, TenantLabel: &s.TenantLabel, ReplicaLabel: &s.ReplicaLabel,
		TenantAuth: &auth, TenantCertificateField: &s.TenantCertificateField, SplitTenantLabel: &s.SplitTenantLabel,
		AutoCreateTenants: &s.AutoCreateTenants, MaxTenants: &s.MaxTenants, TenantDefaults: &defaults,
		DeadAfter: &dead, Maintenance: &s.Maintenance, MoveSeriesPerSecond: &s.MoveSeriesPerSecond, Version: s.GetVersion(),
		Trusted:       trustedNetworksOf(st),
		querySettings: querySettingsOf(st),
		provenance:    provenanceOf(s),
	}, s.GetVersion()}, nil
}

// historyOf returns the setting history.
func historyOf(st *state.State) *string {
	return new(state.HistoryOf(st.Settings()))
}

// trustedNetworksOf returns the setting trusted_networks, or nil if the cluster version does not support it.
func trustedNetworksOf(st *state.State) []string {
	if !st.Supports(state.SafeDefaults) {
		return nil
	}
	return append([]string{}, state.TrustedNetworksOf(st.Settings())...)
}

// parseNetworks parses the field trusted_networks. It returns nil if the field is omitted.
func parseNetworks(texts []string) ([]string, error) {
	if texts == nil {
		return nil, nil
	}
	networks, err := state.ParseNetworks(texts)
	if err != nil {
		return nil, bad("trusted_networks", "trusted_networks: %v", err)
	}
	return networks, nil
}

// keepSplitLabelOf returns the setting keep_split_label.
func keepSplitLabelOf(st *state.State) *bool {
	return new(st.Settings().GetKeepSplitLabel())
}

func (a *clusterAPI) settings(_ *http.Request, st *state.State) (object, error) {
	return showSettings(st)
}

func (a *clusterAPI) putSettings(r *http.Request) (change, error) {
	var o settingsObject
	if err := decode(r, &o); err != nil {
		return change{}, err
	}
	s, err := o.settings()
	if err != nil {
		return change{}, err
	}
	if o.TenantDefaults == nil {
		keepInitialDefaults(a.node.State().Settings(), s)
	}
	now, err := a.skipsRetentionDelay(r)
	if err != nil {
		return change{}, err
	}
	cmd := &clusterpb.Command{Change: &clusterpb.Command_PutSettings{PutSettings: &clusterpb.PutSettings{Settings: s, Now: now}}}
	warn := func(st, next *state.State) []string {
		return append(a.senderWarnings(r.Context(), st, next), a.settingsWarnings(st, next, o)...)
	}
	return change{command: cmd, current: showSettings, answer: a.putAnswer(r, cmd, "", warn)}, nil
}

// keepInitialDefaults adds to the initial tenant defaults the current values of the fields whose initial values depend
// on the release that created the cluster.
func keepInitialDefaults(old, next *clusterpb.Settings) {
	was := old.GetTenantDefaults()
	if r := was.GetRules(); r != nil && r.MaxSampleWaitMs != nil {
		next.TenantDefaults.Rules = &clusterpb.RuleOptions{MaxSampleWaitMs: r.MaxSampleWaitMs}
	}
	if h := was.GetHa(); h != nil && h.GetEnabled() {
		next.TenantDefaults.Ha = &clusterpb.HAOptions{Enabled: h.Enabled}
	}
	if o := was.GetOtlp(); o.GetPromoteScopeMetadata() {
		next.TenantDefaults.Otlp = &clusterpb.OTLPOptions{PromoteScopeMetadata: o.PromoteScopeMetadata, InheritsAttributes: true}
	}
}

func (o settingsObject) settings() (*clusterpb.Settings, error) {
	s := state.DefaultSettings()
	s.TenantLabel, s.ReplicaLabel = "", "" // an empty tenant_label or replica_label leaves that setting unchanged
	override(&s.DefaultTenant, o.DefaultTenant)
	override(&s.TenantLabel, o.TenantLabel)
	override(&s.ReplicaLabel, o.ReplicaLabel)
	override(&s.TenantCertificateField, o.TenantCertificateField)
	override(&s.SplitTenantLabel, o.SplitTenantLabel)
	override(&s.KeepSplitLabel, o.KeepSplitLabel)
	override(&s.AutoCreateTenants, o.AutoCreateTenants)
	override(&s.MaxTenants, o.MaxTenants)
	override(&s.History, o.History)
	override(&s.Maintenance, o.Maintenance)
	override(&s.MoveSeriesPerSecond, o.MoveSeriesPerSecond)
	if o.IgnoredLabels != nil {
		s.IgnoredExternalLabels = &clusterpb.LabelNames{Names: o.IgnoredLabels}
	}
	trusted, err := parseNetworks(o.Trusted)
	if err != nil {
		return nil, err
	}
	if trusted != nil {
		s.TrustedNetworks = &clusterpb.Networks{Networks: trusted}
	}
	dead, err := o.DeadAfter.milliseconds("dead_after")
	if err != nil {
		return nil, err
	}
	override(&s.DeadAfterMs, dead)
	delay, err := o.DeletionDelay.milliseconds("deletion_delay")
	if err != nil {
		return nil, err
	}
	s.DeletionDelayMs = nilIfDefault(delay, state.DefaultDeletionDelay)
	if o.TenantAuth != nil {
		if s.TenantAuth, err = parseTenantAuth(*o.TenantAuth); err != nil {
			return nil, err
		}
	}
	if err := o.querySettings.apply(s); err != nil {
		return nil, err
	}
	if o.TenantDefaults != nil {
		if s.TenantDefaults, err = o.TenantDefaults.spec("tenant_defaults."); err != nil {
			return nil, err
		}
	}
	return s, nil
}

// override copies *from to *to if from is not nil.
func override[T any](to, from *T) {
	if from != nil {
		*to = *from
	}
}

// querySettings are the per-node query limits.
type querySettings struct {
	QueryTimeout     *duration `json:"query_timeout"`
	QuerySamples     *int64    `json:"query_samples"`
	QueryConcurrency *int64    `json:"query_concurrency"`
	QueryCache       *bool     `json:"query_cache,omitempty"`
	QueryFolding     *bool     `json:"query_folding,omitempty"`
}

func querySettingsOf(st *state.State) querySettings {
	q := st.QuerySettings()
	timeout := durationOf(q.Timeout.Milliseconds())
	out := querySettings{QueryTimeout: &timeout, QuerySamples: &q.Samples, QueryConcurrency: &q.Concurrency}
	out.QueryCache = new(state.CachesResults(st))
	out.QueryFolding = new(state.FoldsQueries(st))
	return out
}

// apply writes the limits into the settings. Defaults are stored as nil, so that settings that
// are read and written back do not change the state.
func (q querySettings) apply(s *clusterpb.Settings) error {
	timeout, err := q.QueryTimeout.milliseconds("query_timeout")
	if err != nil {
		return err
	}
	usual := state.DefaultQuerySettings()
	s.QueryTimeoutMs = nilIfDefault(timeout, int64(usual.Timeout/time.Millisecond))
	s.QuerySamples = nilIfDefault(q.QuerySamples, usual.Samples)
	s.QueryConcurrency = nilIfDefault(q.QueryConcurrency, usual.Concurrency)
	s.QueryCache = nilIfDefault(q.QueryCache, true)
	s.QueryFolding = nilIfDefault(q.QueryFolding, true)
	return nil
}

// nilIfDefault returns n, or nil if n is the default, so that reading the settings and writing them
// back does not change the state.
func nilIfDefault[T comparable](n *T, usual T) *T {
	if n == nil || *n == usual {
		return nil
	}
	return n
}
