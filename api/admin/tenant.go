package admin

import (
	"cmp"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// Tenant is the API representation of a tenant. Omitted fields take their defaults from the cluster
// settings. Ring is the ring that currently stores the tenant's series; a PUT ignores it.
type Tenant struct {
	ID    string `json:"id"`
	State string `json:"state"`
	specObject
	// SeriesRetention is omitted while it is empty.
	SeriesRetention []RetentionEntry `json:"series_retention,omitempty"`

	Ring    string `json:"ring"`
	Version uint64 `json:"version"`
	provenance
	// FsyncSince is the time from which all members fsync the tenant's samples. A PUT ignores it.
	FsyncSince string `json:"fsync_since,omitempty"`
	// Placement is included by a GET on request, and ignored by a PUT.
	Placement *Placement `json:"placement,omitempty"`
	// EffectiveDefaults holds the values that apply to omitted fields. A GET includes them on
	// request, and a PUT ignores them.
	EffectiveDefaults map[string]any `json:"effective_defaults,omitempty"`
}

// specObject holds the settings of one tenant, or the defaults for all tenants.
type specObject struct {
	Retention        *duration         `json:"retention,omitempty"`
	BucketRetention  *duration         `json:"bucket_retention,omitempty"`
	OutOfOrderWindow *duration         `json:"out_of_order_window,omitempty"`
	FutureWindow     *duration         `json:"future_window,omitempty"`
	StartTimestamps  *string           `json:"start_timestamps,omitempty"`
	Durability       *string           `json:"durability,omitempty"`
	Shards           *shardsText       `json:"shards,omitempty"`
	Limits           *clusterpb.Limits `json:"limits,omitempty"`
	// SeriesPerMetric limits the active series of each metric. It replaces the default as a whole.
	SeriesPerMetric *perMetricObject `json:"series_per_metric,omitempty"`
	// Query holds the tenant's query options.
	Query *clusterpb.QueryOptions `json:"query,omitempty"`
	// HA configures deduplication, which stores one copy of the samples from identical senders.
	HA *haObject `json:"ha,omitempty"`
	// OTLP configures the conversion of OTLP metrics to series.
	OTLP *otlpObject `json:"otlp,omitempty"`
	// Rules configures recording and alerting rules.
	Rules *rulesObject `json:"rules,omitempty"`
	// Relabel lists the relabelling rules for the tenant's series. An empty list means no rules; if
	// the field is omitted, the default rules apply.
	Relabel *[]*clusterpb.RelabelRule `json:"relabel,omitempty"`
}

func tenantOf(st *state.State, t *clusterpb.Tenant) object {
	o := Tenant{ID: t.GetId(), State: state.TenantStateText(t.GetState()), specObject: specOf(t.GetSpec()), Version: t.GetVersion(), provenance: provenanceOf(t)}
	o.SeriesRetention = retentionEntriesOf(t.GetSpec().GetSeriesRetention())
	if ring := st.RingByID(t.GetRoute().GetRing()); ring != nil {
		o.Ring = ring.Spec.GetName()
	}
	if since, ok := state.FsyncSince(st, t); ok {
		o.FsyncSince = timeText(since)
	}
	return object{o, t.GetVersion()}
}

func specOf(s *clusterpb.TenantSpec) specObject {
	if s == nil {
		return specObject{}
	}
	return specObject{
		Retention: durationOrNil(s.RetentionMs), BucketRetention: durationOrNil(s.BucketRetentionMs),
		OutOfOrderWindow: durationOrNil(effectiveWindow(s.OutOfOrderWindowMs)), Durability: s.Durability,
		FutureWindow: durationOrNil(s.FutureWindowMs), StartTimestamps: startsOf(s.StartTimestamps), Shards: shardsOf(s.Shards),
		Limits: s.GetLimits(), Query: s.GetQuery(), HA: haOf(s.GetHa()), OTLP: otlpOf(s.GetOtlp()), Relabel: relabelOf(s.GetRelabel()),
		Rules: rulesOf(s.GetRules()), SeriesPerMetric: perMetricOf(s.GetSeriesPerMetric()),
	}
}

// MinOutOfOrderWindow is the minimum out-of-order window in milliseconds. The write path accepts
// samples this late regardless of the tenant's out_of_order_window.
const MinOutOfOrderWindow = 10 * 60 * 1000

func effectiveWindow(ms *int64) *int64 {
	if ms == nil || *ms >= MinOutOfOrderWindow {
		return ms
	}
	least := int64(MinOutOfOrderWindow)
	return &least
}

// spec converts tenant settings to their protobuf form. The prefix argument is their
// JSON path in the request body, for error messages.
func (o specObject) spec(prefix string) (*clusterpb.TenantSpec, error) {
	retention, err1 := o.Retention.milliseconds(prefix + "retention")
	outOfOrder, err2 := o.OutOfOrderWindow.milliseconds(prefix + "out_of_order_window")
	future, err3 := o.FutureWindow.milliseconds(prefix + "future_window")
	starts, err4 := startTimestamps(prefix+"start_timestamps", o.StartTimestamps)
	rules, err5 := relabelRules(prefix+"relabel", o.Relabel)
	ha, err6 := o.HA.options(prefix + "ha.")
	inBucket, err7 := o.BucketRetention.milliseconds(prefix + "bucket_retention")
	shards, err8 := o.Shards.count(prefix + "shards")
	ruleOptions, err9 := o.Rules.options(prefix + "rules.")
	if err := cmp.Or(err1, err2, err3, err4, err5, err6, err7, err8, err9); err != nil {
		return nil, err
	}
	if o.Query != nil && o.Query.ExperimentalFunctions == nil {
		o.Query = nil // empty query options are stored as nil, so that they do not change the state
	}
	spec := &clusterpb.TenantSpec{
		RetentionMs: retention, BucketRetentionMs: inBucket, OutOfOrderWindowMs: outOfOrder, FutureWindowMs: future, Durability: o.Durability,
		Limits: o.Limits, StartTimestamps: starts, Relabel: rules, Query: o.Query, Ha: ha, Shards: shards, Otlp: o.OTLP.options(),
		Rules: ruleOptions, SeriesPerMetric: o.SeriesPerMetric.spec(),
	}
	if r := state.CheckSpecLimits(prefix, spec); r != nil {
		return nil, refusal(r)
	}
	return spec, nil
}

// shardsText is a value of the shards setting. Responses have a string; requests may also have a number.
type shardsText string

// UnmarshalJSON stores any JSON string or number without parsing it.
func (s *shardsText) UnmarshalJSON(text []byte) error { return (*duration)(s).UnmarshalJSON(text) }

func shardsOf(n *int64) *shardsText {
	if n == nil {
		return nil
	}
	return new(shardsText(state.ShardsText(*n)))
}

// count parses the setting. It returns nil for a nil receiver.
func (s *shardsText) count(field string) (*int64, error) {
	if s == nil {
		return nil, nil //nolint:nilnil // an omitted field stays omitted.
	}
	n, err := state.ParseShards(string(*s))
	if err != nil {
		return nil, bad(field, "%s %v", field, err)
	}
	return &n, nil
}

func startsOf(s *clusterpb.StartTimestamps) *string {
	if s == nil {
		return nil
	}
	text := state.StartTimestampsText(*s)
	return &text
}

func startTimestamps(field string, text *string) (*clusterpb.StartTimestamps, error) {
	if text == nil {
		return nil, nil //nolint:nilnil // an omitted field stays omitted.
	}
	switch *text {
	case state.StartTimestampsIgnore:
		return clusterpb.StartTimestamps_START_IGNORE.Enum(), nil
	case state.StartTimestampsZeroSamples:
		return clusterpb.StartTimestamps_START_ZERO_SAMPLES.Enum(), nil
	default:
		return nil, bad(field, "%s %q: want %s or %s", field, shorten(*text), state.StartTimestampsIgnore, state.StartTimestampsZeroSamples)
	}
}

func (a *tenantAPI) tenant(r *http.Request, st *state.State) (object, error) {
	if id := r.PathValue("id"); !state.ValidTenantID(id) {
		return object{}, badTenant("id", id)
	}
	withDefaults, err := boolParameter(r, "effective_defaults")
	if err != nil {
		return object{}, err
	}
	withPlacement, err := boolParameter(r, "placement")
	if err != nil {
		return object{}, err
	}
	o, err := showTenant(r.PathValue("id"))(st)
	if t, found := o.body.(Tenant); found {
		if withDefaults {
			t.EffectiveDefaults, err = effectiveDefaults(st, st.Tenant(t.ID))
		}
		if withPlacement {
			t.Placement = a.placementOf(st, st.Tenant(t.ID))
		}
		o.body = t
	}
	return o, err
}

func badTenant(field, id string) error {
	return bad(field, "invalid tenant ID %q: want at most 128 letters, digits and ._:@=+-, starting with a letter or a digit", shorten(id))
}

func showTenant(id string) func(*state.State) (object, error) {
	return func(st *state.State) (object, error) {
		t := st.Tenant(id)
		if t == nil {
			return object{}, notFound("there is no tenant %q", id)
		}
		return tenantOf(st, t), nil
	}
}

const (
	tenantsPerPage    = 100
	maxTenantsPerPage = 1000
)

// tenants lists a page of tenants, sorted by ID. The page starts after the ID in `after`; `next` is
// the value of `after` for the following page, if there is one. `with_token` selects tenants with a
// valid token, and `with_write_token` tenants with a valid token that may write.
func (a *tenantAPI) tenants(r *http.Request, st *state.State) (object, error) {
	after, limit, err := pageOf(r)
	if err != nil {
		return object{}, err
	}
	withToken, err := boolParameter(r, "with_token")
	if err != nil {
		return object{}, err
	}
	withWriteToken, err := boolParameter(r, "with_write_token")
	if err != nil {
		return object{}, err
	}
	var covered map[string]bool
	if withToken || withWriteToken {
		covered = tenantsWithToken(st, time.Now().UnixMilli(), withWriteToken)
	}
	page := struct {
		Tenants []any  `json:"tenants"`
		Next    string `json:"next,omitempty"`
	}{Tenants: []any{}}
	last := ""
	st.WalkTenants(after, func(t *clusterpb.Tenant) bool {
		if covered != nil && !covered[t.GetId()] {
			return true
		}
		if len(page.Tenants) == limit {
			page.Next = last
			return false
		}
		page.Tenants = append(page.Tenants, tenantOf(st, t).body)
		last = t.GetId()
		return true
	})
	return object{body: page}, nil
}

// pageOf parses the pagination parameters `after` and `limit` of a tenant list.
func pageOf(r *http.Request) (after string, limit int, err error) {
	limit = tenantsPerPage
	if v := r.URL.Query().Get("limit"); v != "" {
		if limit, err = strconv.Atoi(v); err != nil || limit < 1 || limit > maxTenantsPerPage {
			return "", 0, bad("limit", "limit %q: want 1 to %d", shorten(v), maxTenantsPerPage)
		}
	}
	after = r.URL.Query().Get("after")
	if after != "" && !state.ValidTenantID(after) {
		return "", 0, badTenant("after", after)
	}
	return after, limit, nil
}

func (a *tenantAPI) putTenant(r *http.Request) (change, error) {
	id := r.PathValue("id")
	var o Tenant
	if err := decode(r, &o); err != nil {
		return change{}, err
	}
	if err := checkSameName("id", o.ID, id); err != nil {
		return change{}, err
	}
	put := &clusterpb.PutTenant{Id: id}
	switch o.State {
	case "active", "":
	case "suspended":
		put.State = clusterpb.TenantState_TENANT_SUSPENDED
	default:
		return change{}, bad("state", "state %q: want active or suspended", o.State)
	}
	var err error
	if put.Spec, err = o.spec(""); err != nil {
		return change{}, err
	}
	if err := setSeriesRetention(put.Spec, o.SeriesRetention); err != nil {
		return change{}, err
	}
	if err := a.checkSeriesRetention(put); err != nil {
		return change{}, err
	}
	if put.Now, err = a.skipsRetentionDelay(r); err != nil {
		return change{}, err
	}
	if put.Undelete, err = boolParameter(r, "undelete"); err != nil {
		return change{}, err
	}
	cmd := &clusterpb.Command{Change: &clusterpb.Command_PutTenant{PutTenant: put}}
	warn := func(st, next *state.State) []string {
		return slices.Concat(a.tenantWarnings(next, id, o), a.perMetricWarnings(r.Context(), st, next, id), rulesAlsoWarnings(st, next, id))
	}
	return change{command: cmd, current: showTenant(id), answer: a.putAnswer(r, cmd, id, warn)}, nil
}
