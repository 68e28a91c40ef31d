package tenantview

import (
	"context"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/api/cause"
	"github.com/muster-metrics/muster/api/clusterstatus"
	"github.com/muster-metrics/muster/api/rules"
	"github.com/muster-metrics/muster/api/usage"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cluster/state/statetest"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

func TestReportsOmitTheClusterAndAFormerTenant(t *testing.T) {
	const secret = "secret"
	at := func(minute int64) time.Time { return time.Unix(60*minute, 0).UTC() }
	a := API{
		State: func() *state.State { return nil },
		Usage: func(context.Context, *state.State, *clusterpb.Tenant) usage.OneTenant {
			return usage.OneTenant{
				Tenant:  usage.Tenant{Ring: secret, Series: 7, DiskBytes: 9, RefusedRequests: map[string]uint64{"a": 1, "b": 2}},
				Missing: []string{secret},
				History: usage.History{StepSeconds: 60, EndMS: at(3).UnixMilli(), Series: []*float64{new(99.0), new(7.0)}},
			}
		},
		Refusals: func(context.Context, string) admin.Refusals {
			return admin.Refusals{Missing: []string{secret}, Refusals: []admin.Refusal{
				{Time: at(3), Node: secret, From: secret, Reason: "rate", Samples: 1, Detail: secret},
				{Time: at(2), Reason: "rate", Samples: 2},
				{Time: at(1), Reason: "too old", Series: secret},
			}}
		},
		RuleGroups: func(context.Context, string) []rules.GroupSummary {
			return []rules.GroupSummary{{Group: "g", Owner: secret, Delay: secret, Error: secret, Warning: secret}}
		},
	}
	tenant := &clusterpb.Tenant{Id: "a", CreatedMs: at(2).UnixMilli()}
	encode := func(report any) string {
		text, err := json.Marshal(report)
		require.NoError(t, err)
		require.NotContains(t, string(text), secret)
		return string(text)
	}
	require.JSONEq(t, `{"series":7, "new_series":0, "samples_per_second":0, "refused":0, "refused_requests":3, "limits":null, "partial":true,
		"history":{"step_seconds":60, "end_ms":180000, "series":[null,7], "samples_per_second":null, "refused":null}}`, encode(a.usageOf(t.Context(), tenant)))
	require.JSONEq(t, `{"partial":true, "refusals":[{"time":"1970-01-01T00:03:00Z", "reason":"rate", "samples":3, "series":"", "detail":"`+fixedDetails["rate"]+`"}]}`,
		encode(a.refusalsOf(t.Context(), tenant)))
	require.Regexp(t, `"group":"g".*"delay":"evaluations.*"error":"a rule has failed.*"warning":"a rule's`, encode(a.ruleGroupsOf(t.Context(), tenant)))
}

func TestReportsAreAdmittedLikeQueries(t *testing.T) {
	cluster := statetest.New(t, time.Now, nil)
	cluster.Apply(&clusterpb.PutTenant{Id: "a", Spec: &clusterpb.TenantSpec{}})
	a := API{State: cluster.State, Admit: func(w http.ResponseWriter, _ *http.Request, tenant string, _ http.HandlerFunc) {
		require.Equal(t, "a", tenant)
		w.WriteHeader(http.StatusServiceUnavailable)
	}}
	a.Disruption = func(*state.State, *clusterpb.Tenant) *clusterstatus.Disruption { return nil }
	for pattern, serve := range a.Routes() {
		w := httptest.NewRecorder()
		serve(w, httptest.NewRequest(http.MethodGet, "/", nil), "a")
		require.Equal(t, http.StatusServiceUnavailable, w.Code, pattern)
	}
	w := httptest.NewRecorder()
	a.ServeIdentity(w, httptest.NewRequest(http.MethodGet, "/", nil), "a")
	require.Equal(t, http.StatusOK, w.Code)
}

func TestATenantSeesThatItsRulesWaitForSamples(t *testing.T) {
	require.Equal(t, "alerts are held, because their samples are late; recording rules wait, because samples are late",
		delayForTenant("any text about n1", cause.Set{cause.AlertsHeld, cause.RecordingWaits}))
}
