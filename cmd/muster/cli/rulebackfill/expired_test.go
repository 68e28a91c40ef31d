package rulebackfill

import (
	"encoding/json"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/ship/importer"
)

// expiring returns a tenant whose retention ends at a time.
func expiring(t *testing.T, rules string, expiredMs, oldestMs int64) *tenant {
	n := newTenant(t, group(rules))
	n.write(always("m", 1))
	n.options.OldestMs = oldestMs
	var err error
	n.options.Expired, err = ExpiredOf(expiredMs, nil, nil, 0)
	require.NoError(t, err)
	return n
}

func TestATimeIsExpiredOnlyIfSamplesCanHaveExpired(t *testing.T) {
	const total = `{record: 'r:a', expr: m}, {record: 'r:total', expr: 'sum_over_time(r:a[30d])'}`
	require.Equal(t, 120, expiring(t, total, t0-20*day, t0-day).backfill()[1].Filled)

	_, err := expiring(t, total, t0-20*day, t0-21*day).try()
	require.ErrorContains(t, err, `the inputs of rule "r:total" have expired`)

	n := expiring(t, total, t0-20*day, t0-day)
	n.write(series("r:a", t0-20*day-minute, t0-20*day, rising)) // from blocks that another system has uploaded
	_, err = n.try()
	require.ErrorContains(t, err, `the inputs of rule "r:total" have expired`)
}

func TestTheAlternativesToAnExpiredTimeWork(t *testing.T) {
	const (
		short    = `{record: 'r:short', expr: m}, `
		day1     = `{record: 'r:day', expr: 'sum_over_time(m[1d2h])'}, `
		month    = `{record: 'r:month', expr: 'sum_over_time(m[30d])'}, {record: 'r:child', expr: 'r:month'}, `
		computed = `{record: 'r:computed', expr: 'sum_over_time(m[2 * 15d])'}, `
		constant = `{record: 'r:constant', expr: 'vector(1)'}, `
	)
	pinned := fmt.Sprintf(`{record: 'r:pinned', expr: 'm @ %d'}, `, (t0-2*day)/1000)
	later := time.UnixMilli(t0 + 4*hour)
	for name, c := range map[string]struct {
		rules     string
		expiredMs int64
		want      []Alternative
	}{
		"a later start or fewer rules": {short + day1, t0 - day, []Alternative{{Start: later}, {Rules: []string{"r:short"}}}},
		"no start is late enough":      {short + month, t0 - day, []Alternative{{Rules: []string{"r:short"}}}},
		"both are needed":              {day1 + month, t0 - day, []Alternative{{Start: later, Rules: []string{"r:day"}}}},
		"a computed range":             {short + computed, t0 - day, []Alternative{{Rules: []string{"r:short"}}}},
		"an @ modifier":                {short + pinned, t0 - day, []Alternative{{Rules: []string{"r:short"}}}},
		"results would expire too":     {short + constant, t0 + 2*hour, []Alternative{{Start: later}}},
		"only results":                 {constant, t0 + 2*hour, []Alternative{{Start: later}}},
		"nothing is possible":          {month, t0 - day, nil},
	} {
		t.Run(name, func(t *testing.T) {
			n := expiring(t, c.rules, c.expiredMs, 0)
			n.options.EndMs = t0 + 5*hour
			_, err := n.try()
			var refusal *ExpiredError
			require.ErrorAs(t, err, &refusal)
			require.Equal(t, c.want, refusal.Alternatives)
			for _, a := range refusal.Alternatives {
				n.options.StartMs = max(t0, a.Start.UnixMilli())
				n.backfill(a.Rules...)
			}
		})
	}
}

func TestTheOldestPossibleSample(t *testing.T) {
	at := func(ms int64) string { return time.UnixMilli(ms).UTC().Format(time.RFC3339) }
	young := fmt.Sprintf(`{"created": %q, "changed": %q}`, at(t0), at(t0+hour))
	imported := func(state importer.ImportState, startedMs int64) importer.Import {
		return importer.Import{State: state, StartedMs: startedMs, Blocks: 1}
	}
	for name, c := range map[string]struct {
		tenant   string
		imported importer.Import
		keys     map[string]uint64
		want     int64
	}{
		"a backlog":                    {tenant: young, imported: importer.Import{State: importer.ImportUndone}, want: t0 - day},
		"a long window":                {tenant: `{"out_of_order_window": "5d", ` + young[1:], want: t0 - 5*day},
		"an unknown creation":          {tenant: `{}`},
		"a whole import":               {young, imported(importer.ImportUndoable, t0), map[string]uint64{"kept": 1}, t0 - 9*day},
		"an import that lost a block":  {young, imported(importer.ImportUndoable, t0), map[string]uint64{"kept": 1, "lost": 1}, 0},
		"an import that lost all":      {tenant: young, imported: importer.Import{State: importer.ImportEmpty}},
		"a merged import":              {young, imported(importer.ImportMerged, t0+2*hour), nil, t0 - 9*day},
		"a change after such a merger": {young, imported(importer.ImportMerged, t0), nil, 0},
	} {
		var tenant admin.Tenant
		require.NoError(t, json.Unmarshal([]byte(c.tenant), &tenant))
		listing := admin.ImportListing{UndoableKeys: c.keys, Present: map[string][2]int64{"undone": {}}}
		if c.imported.Blocks > 0 {
			listing.Present["kept"] = [2]int64{t0 - 9*day, t0}
		}
		require.Equal(t, c.want, OldestPossible(tenant, []admin.Import{{Import: c.imported}}, listing), name)
	}
}
