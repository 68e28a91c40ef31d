package ringreport

import (
	"fmt"
	"io"
	"slices"

	"github.com/muster-metrics/muster/cmd/muster/cli/display"
	"github.com/muster-metrics/muster/ring/simulate"
)

// simulatedShards prints how each shards setting spreads the tenants over the nodes.
func simulatedShards(w io.Writer, in simulate.Input, all []simulate.Sharding) {
	fmt.Fprintf(w, "\nTenants on the slot table, by their shards setting: the load of the nodes, the tenants on a node, and how many\n")
	fmt.Fprintf(w, "tenants have a slot below its write quorum if two nodes are down. The other tables spread every tenant over all slots.\n")
	var rows [][]string
	for _, s := range all {
		rows = append(rows, spreadRow(s.Shards, "before", s.Before))
		if in.Add+in.Remove > 0 {
			rows = append(rows, spreadRow("", "after", s.After))
		}
	}
	display.Table(w, []string{"SHARDS", "", "LEAST", "MOST", "TENANTS, MEAN", "MOST", "STOPPED, MEAN", "WORST PAIR"}, rows)
}

func spreadRow(shards, when string, s simulate.Spread) []string {
	worst := fmt.Sprint(s.Worst)
	if s.Worst > 0 {
		worst += fmt.Sprintf(" (n%d+n%d)", s.WorstPair[0], s.WorstPair[1])
	}
	return []string{
		shards, when, fmt.Sprintf("%.3f", s.Balance.Least), fmt.Sprintf("%.3f", s.Balance.Most),
		fmt.Sprintf("%.1f", s.MeanTenants), fmt.Sprint(slices.Max(s.Tenants)), fmt.Sprintf("%.1f", s.Stopped), worst,
	}
}

// drawShards draws the tenants per node and the tenants that two failed nodes stop, for each shards
// setting.
func drawShards(d *svg, y float64, in simulate.Input, all []simulate.Sharding) float64 {
	scale := (svgRight - svgLeft) / float64(in.Tenants)
	bars := func(k int, name string, mean float64, most int) {
		d.text(svgLeft-12, y+17, "name", name)
		d.add(`<rect x="%.1f" y="%.1f" width="%.1f" height="18" class="%s pale"/>`, svgLeft, y+4, float64(most)*scale, placedBy(k))
		d.add(`<rect x="%.1f" y="%.1f" width="%.1f" height="10" class="%s"/>`, svgLeft, y+8, mean*scale, placedBy(k))
		d.text(svgRight+12, y+17, "", fmt.Sprintf("%.1f / %d", mean, most))
		y += svgRow
	}
	y = drawTitle(d, y, "Tenants on a node", "slot table, before the change; solid: mean, pale: most; load: the range of the nodes' series, where 1.00 is even")
	for k, s := range all {
		bars(3*k, fmt.Sprintf("shards %s, load %.2f to %.2f", s.Shards, s.Before.Balance.Least, s.Before.Balance.Most), s.Before.MeanTenants, slices.Max(s.Before.Tenants))
	}
	y = drawTitle(d, y+svgGap/2, "Tenants that two failed nodes stop", "tenants with a slot below its write quorum; solid: mean of all pairs, pale: the worst pair")
	for k, s := range all {
		bars(3*k, "shards "+s.Shards, s.Before.Stopped, s.Before.Worst)
	}
	return y + svgGap
}

func shardsJSON(all []simulate.Sharding) (out []any) {
	spread := func(s simulate.Spread) any {
		pair := []string{}
		for _, n := range s.WorstPair {
			pair = append(pair, fmt.Sprintf("n%d", n))
		}
		return map[string]any{
			"series": s.Series, "least_load": s.Balance.Least, "most_load": s.Balance.Most, "tenants": s.Tenants,
			"tenants_stopped_by_two_nodes": map[string]any{"average": s.Stopped, "worst": s.Worst, "worst_pair": pair},
		}
	}
	for _, s := range all {
		out = append(out, map[string]any{"shards": s.Shards, "before": spread(s.Before), "after": spread(s.After)})
	}
	return out
}
