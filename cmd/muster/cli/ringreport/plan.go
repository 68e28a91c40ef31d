package ringreport

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/cmd/muster/cli/display"
)

// plannedRing adds formatting methods to the admin API's ring plan.
type plannedRing admin.Plan

// Plan prints a ring plan: the slots that would move, the ring's properties before and after, and a
// table of its nodes.
func Plan(w io.Writer, plan admin.Plan) {
	a := plannedRing(plan)
	fmt.Fprintf(w, "dry run, nothing was changed\n")
	fmt.Fprintf(w, "ring %s: %d slots, replication factor %d, write quorum %d, %s\n",
		a.Name, a.Slots, a.ReplicationFactor, a.WriteQuorum, beforeAndAfter(a.Before.Nodes, a.After.Nodes, "node"))
	if a.After.Nodes < a.ReplicationFactor {
		fmt.Fprintf(w, "SHORT: %s for %d replicas; the write quorum stays %d\n", display.Plural(a.After.Nodes, "node"), a.ReplicationFactor, a.WriteQuorum)
	}
	fmt.Fprintf(w, "\n%s\n\n", a.movement())
	display.Table(w, []string{"THE RING", "NOW", "THEN"}, a.outlooks())
	fmt.Fprintf(w, "\n")
	plannedNodes(w, a)
	plannedTenants(w, a)
}

func beforeAndAfter(before, after int, noun string) string {
	if before == after {
		return display.Plural(after, noun)
	}
	return fmt.Sprintf("%d -> %s", before, display.Plural(after, noun))
}

// movement describes how many replicas would move and how long that would take.
func (a plannedRing) movement() string {
	if a.Steps == 0 {
		return "nothing would move: every slot is where it should be"
	}
	text := fmt.Sprintf("%d of %d slot replicas would move to another node (%s), in %s of at most one replica per slot",
		a.Moves, a.replicas(), formatPercent(a.MovedPercent), display.Plural(a.Rounds, "round"))
	if a.NewSeries > 0 {
		text += fmt.Sprintf("\nabout %s series would be new to a node if all slots were equally large; at %s per second and node that takes at least %s",
			display.Count(float64(a.NewSeries)), display.Count(float64(a.Pace)), time.Duration(a.Seconds)*time.Second)
	}
	return text
}

// replicas returns the total number of slot replicas after the change.
func (a plannedRing) replicas() int {
	sum := 0
	for _, n := range a.Nodes {
		sum += n.Then
	}
	return sum
}

// formatPercent formats a percentage that the admin API has already rounded.
func formatPercent(percent float64) string { return fmt.Sprintf("%g%%", percent) }

// outlooks returns a table row for each property of the ring, with its values before and after the
// change.
func (a plannedRing) outlooks() [][]string {
	pair := func(what string, of func(admin.PlanOutlook) string) []string {
		return []string{what, of(a.Before), of(a.After)}
	}
	rows := [][]string{
		pair("slots of a node, fewest to most", func(o admin.PlanOutlook) string { return fmt.Sprintf("%d to %d", o.Least, o.Most) }),
		pair("distinct replica sets", func(o admin.PlanOutlook) string { return fmt.Sprint(o.ReplicaSets) }),
	}
	if a.Before.Below+a.After.Below > 0 {
		rows = append(rows, pair("slots below their write quorum", func(o admin.PlanOutlook) string { return fmt.Sprint(o.Below) }))
	}
	if len(a.Before.Zones) > 1 || len(a.After.Zones) > 1 {
		rows = append(rows, pair("slots with all replicas in distinct zones", func(o admin.PlanOutlook) string { return a.ofSlots(o.Apart) }))
		rows = append(rows, a.zones()...)
	}
	if a.Before.Two.Pairs+a.After.Two.Pairs > 0 {
		rows = append(rows,
			pair("two nodes lost: pairs that put a slot below its quorum", ifPairs(func(o admin.PlanOutlook) string { return formatPercent(o.Two.Touching) })),
			pair("  slots below it, on average", ifPairs(func(o admin.PlanOutlook) string { return formatPercent(o.Two.Average) })),
			pair("  slots below it, at worst", ifPairs(func(o admin.PlanOutlook) string {
				return strings.TrimSpace(formatPercent(o.Two.Worst) + " " + strings.Join(o.Two.Names, "+"))
			})),
		)
		if a.Tenants > 0 {
			rows = append(rows,
				pair(fmt.Sprintf("  tenants stopped (of %d), on average", a.Tenants), ifPairs(func(o admin.PlanOutlook) string { return fmt.Sprint(o.Stopped.Average) })),
				pair("  tenants stopped, at worst", ifPairs(func(o admin.PlanOutlook) string {
					return strings.TrimSpace(fmt.Sprint(o.Stopped.Worst) + " " + strings.Join(o.Stopped.Names, "+"))
				})),
			)
		}
	}
	return rows
}

// ifPairs wraps a formatter for statistics on the loss of two nodes, so that it returns "-" if the
// ring has only one node.
func ifPairs(of func(admin.PlanOutlook) string) func(admin.PlanOutlook) string {
	return func(o admin.PlanOutlook) string {
		if o.Two.Pairs == 0 {
			return "-"
		}
		return of(o)
	}
}

func (a plannedRing) ofSlots(n int) string {
	return fmt.Sprintf("%d (%.0f%%)", n, float64(n)*100/float64(max(1, a.Slots)))
}

// zones returns two table rows for each zone: its nodes and replicas, and the effect of losing it.
func (a plannedRing) zones() [][]string {
	var names []string
	cells, lost := [2]map[string]string{{}, {}}, [2]map[string]string{{}, {}}
	for i, o := range []admin.PlanOutlook{a.Before, a.After} {
		for _, z := range o.Zones {
			names = append(names, z.Zone)
			cells[i][z.Zone] = fmt.Sprintf("%s, %s", display.Plural(z.Nodes, "node"), display.Plural(z.Replicas, "replica"))
			lost[i][z.Zone] = a.ofSlots(z.Below)
		}
	}
	slices.Sort(names)
	var rows [][]string
	for _, name := range slices.Compact(names) {
		title := "zone " + cmp.Or(name, "(none)")
		rows = append(rows,
			[]string{title, cmp.Or(cells[0][name], "-"), cmp.Or(cells[1][name], "-")},
			[]string{"  slots below their quorum without it", cmp.Or(lost[0][name], "-"), cmp.Or(lost[1][name], "-")})
	}
	return rows
}

const (
	maxPlanBar  = 32 // width of the longest bar, in characters
	maxPlanRows = 60 // maximum number of nodes in the table
)

// plannedNodes prints a table row for each node. If there are too many nodes, it shows the nodes
// that change most.
func plannedNodes(w io.Writer, a plannedRing) {
	nodes, widest := slices.Clone(a.Nodes), 1
	for _, n := range nodes {
		widest = max(widest, n.Now+n.Gains)
	}
	if len(nodes) > maxPlanRows {
		slices.SortStableFunc(nodes, func(x, y admin.PlanNode) int { return cmp.Compare(y.Gains+y.Loses, x.Gains+x.Loses) })
		nodes = nodes[:maxPlanRows]
	}
	rows := make([][]string, 0, len(nodes))
	for _, n := range nodes {
		rows = append(rows, []string{
			n.Name, cmp.Or(n.Zone, "-"), fmt.Sprint(n.Weight), fmt.Sprintf("%.1f", n.Share), fmt.Sprint(n.Now), fmt.Sprint(n.Then),
			signed("+", n.Gains), signed("-", n.Loses), display.Count(float64(n.NewSeries)), planBar(n, widest),
		})
	}
	display.Table(w, []string{"NODE", "ZONE", "WEIGHT", "DUE", "NOW", "THEN", "GAINS", "LOSES", "NEW SERIES", "█ STAYS  ░ GAINS  · LOSES"}, rows)
	if left := len(a.Nodes) - len(nodes); left > 0 {
		fmt.Fprintf(w, "and %d nodes that change less; `-o json` shows all\n", left)
	}
}

// plannedTenants prints the tenants and series in each node's slots. If there are too many nodes, it
// shows the nodes that would have the most series.
func plannedTenants(w io.Writer, a plannedRing) {
	if a.Tenants == 0 {
		return
	}
	nodes := slices.Clone(a.Nodes)
	if len(nodes) > maxPlanRows {
		slices.SortStableFunc(nodes, func(x, y admin.PlanNode) int { return cmp.Compare(y.SeriesThen, x.SeriesThen) })
		nodes = nodes[:maxPlanRows]
	}
	counted := slices.ContainsFunc(a.Nodes, func(n admin.PlanNode) bool { return n.SeriesNow > 0 })
	series := func(n int64) string {
		if !counted {
			return "-"
		}
		return display.Count(float64(n))
	}
	rows := make([][]string, 0, len(nodes))
	for _, n := range nodes {
		rows = append(rows, []string{n.Name, fmt.Sprint(n.TenantsNow), fmt.Sprint(n.TenantsThen), series(n.SeriesNow), series(n.SeriesThen)})
	}
	fmt.Fprintf(w, "\n")
	display.Table(w, []string{"NODE", "TENANTS NOW", "THEN", "SERIES NOW", "THEN"}, rows)
	if left := len(a.Nodes) - len(nodes); left > 0 {
		fmt.Fprintf(w, "and %d nodes with fewer series; `-o json` shows all\n", left)
	}
}

func signed(sign string, n int) string {
	if n == 0 {
		return "0"
	}
	return sign + fmt.Sprint(n)
}

// planBar renders the slots that a node keeps, gains and loses. It rounds the segment boundaries
// rather than the lengths, so that rounding errors do not accumulate.
func planBar(n admin.PlanNode, widest int) string {
	end := func(slots int) int { return (slots*maxPlanBar + widest/2) / widest }
	stays, comes, goes := end(n.Now-n.Loses), end(n.Then), end(n.Now+n.Gains)
	return strings.Repeat("█", stays) + strings.Repeat("░", comes-stays) + strings.Repeat("·", goes-comes)
}
