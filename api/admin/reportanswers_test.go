package admin_test

import (
	"math"
	"testing"
	"time"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/api/blocks"
	"github.com/muster-metrics/muster/api/clusterstatus"
	"github.com/muster-metrics/muster/api/prom"
	"github.com/muster-metrics/muster/api/stats"
	"github.com/muster-metrics/muster/api/usage"
	"github.com/muster-metrics/muster/ship/importer"
	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/ship/rewrite"
)

func TestReportsFitOpenAPI(t *testing.T) {
	finished := []prom.FinishedQuery{{Query: "up", Series: 3, Error: "timeout"}}
	recent := &prom.RecentQueries{Slowest: finished, Largest: finished, Failed: finished}
	one, known := usage.Tenant{
		State: "active", RefusedByReason: []usage.Refused{{Reason: "too old", Samples: 1}}, Limits: []usage.Limit{{Limit: "active_series"}},
	}, 1.5
	minutes := []*float64{nil, &known}
	missing, now := []string{"n3"}, time.Now()
	points := stats.List{1.5, math.NaN()}
	admin.CheckReports(t, map[string]any{
		"GET /api/v1/blocks": blocks.Answer{Nodes: []blocks.Node{{Node: "n1"}}, Missing: []string{"n3"}},
		"GET /api/v1/history": stats.Answer{
			StepSeconds: 10, EndMS: 1790000000000, Missing: missing, Cluster: stats.Cluster{Samples: points},
			Nodes: map[string]stats.Node{"n1": {CPU: points}},
		},
		"GET /api/v1/differences": clusterstatus.Differences{
			Differences: []clusterstatus.Difference{{Node: "n3", Tenant: "a", From: "2026-12-20T10:00:00Z", To: "2026-12-20T10:01:00Z", Samples: 1, Others: []string{"n1"}}}, Incomplete: []string{"n2 did not answer"},
		},
		"GET /api/v1/queries":         prom.QueryList{Queries: []prom.RunningQuery{{ID: "n1-x", Query: "up", Started: now, Seconds: 1.5}}, Missing: missing, Recent: recent},
		"DELETE /api/v1/queries/{id}": prom.CancelledQuery{ID: "n1-x", Cancelled: true},
		"GET /api/v1/senders":         admin.Senders{Senders: []admin.Sender{{Tenant: "a", Nodes: []string{"n1"}, SamplesPerSecond: 1.5, Last: now}}, Total: 1, Missing: missing},
		"GET /api/v1/tenants/{id}/refusals": admin.Refusals{
			Refusals: []admin.Refusal{{Time: now, Node: "n1", Reason: "too old", Samples: 1, Series: "up", Detail: "older than 2h", From: "10.0.0.9"}}, Missing: missing,
		},
		"POST /api/v1/tenants/{id}/relabel": admin.RelabelResults{Results: []admin.RelabelResult{{Series: "up", Result: "up"}}},
		"GET /api/v1/imports/{id}":          admin.ImportProgress{Warnings: missing},
		"POST /api/v1/imports/{id}":         admin.ImportListing{Undoable: true, Present: map[string][2]int64{"0123456789ab": {1, 2}}},
		admin.ImportBlockRoute:              admin.ImportedBlock{},
		"GET /api/v1/imports":               admin.Imports{Imports: []admin.Import{{Import: importer.Import{State: importer.ImportMerged, MergedInto: "x"}, By: "bob"}}},
		"POST /api/v1/imports/{id}/runs":    admin.StartedImport{},
		admin.LostBlocksRoute:               admin.LostBlocks{Blocks: []admin.LostBlock{{State: "lost", Damage: "x"}}},
		admin.WithdrawLossRoute:             admin.LostBlocks{Blocks: []admin.LostBlock{}, DryRun: true},
		admin.TakeOverRoute:                 admin.TakeOver{Other: "x", OtherAlive: true, DryRun: true},
		admin.UndoImportRoute:               admin.UndoneImport{},
		"GET /api/v1/erasures":              admin.Erasures{Tenants: []rewrite.Erasure{{Instance: 1, Copies: []int64{2}, Target: layout.ImportTarget{LastFinal: 1}, Deletions: layout.Deletions{{Selectors: [][]layout.Matcher{{{}}}}}}}},
		"POST /api/v1/erasures/{id}":        admin.ErasureReport{Erased: []uint64{1}},
		"GET /api/v1/usage":                 usage.List{Tenants: []usage.Tenant{one}, Missing: missing},
		"GET /api/v1/tenants/{id}/metrics": usage.Metrics{
			Start: now, End: now, TrackedSince: now, LastUnnamedQuery: "2026-12-20", Missing: missing,
			Metrics: []usage.Metric{{BytesPerSample: 1.5, LastQuery: "2026-12-20", RuleNames: []string{"Down"}, UnusedSince: now, Keep: []string{"default"}}},
		},
		"GET /api/v1/tenants/{id}/usage": usage.OneTenant{
			Tenant: one, Missing: []string{}, History: usage.History{SamplesPerSecond: minutes, Series: minutes, Refused: minutes},
		},
	})
}
