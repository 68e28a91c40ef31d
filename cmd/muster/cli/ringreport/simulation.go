// Package ringreport formats the predicted effects of a ring change: the text and SVG output of
// `ring simulate`, and the text output of `ring plan`.
package ringreport

import (
	"fmt"
	"io"
	"math"
	"strings"

	"github.com/muster-metrics/muster/cmd/muster/cli/display"
	"github.com/muster-metrics/muster/ring/simulate"
)

// Simulation prints the node loads, the replicas moved by each added or removed node, and the
// effect of node failures.
func Simulation(w io.Writer, in simulate.Input, results []simulate.Result) {
	fmt.Fprintf(w, "%d nodes, replication factor %d, write quorum %d, %d slots, %s series of %d tenants (Zipf %g)\n",
		len(in.Nodes), in.RF, in.Quorum, in.Slots, display.Count(in.Series), in.Tenants, in.Zipf)
	fmt.Fprintf(w, "\nLoad of the nodes, relative to their weight: 1.00 is even. Ketama and random tokens ignore weights.\n")
	rows := make([][]string, 0, len(results))
	for _, r := range results {
		rows = append(rows, []string{
			r.Name, fmt.Sprint(r.Sets),
			fmt.Sprintf("%.3f", r.EvenBefore.Least), fmt.Sprintf("%.3f", r.EvenBefore.Most),
			fmt.Sprintf("%.3f", r.EvenThen.Least), fmt.Sprintf("%.3f", r.EvenThen.Most),
		})
	}
	display.Table(w, []string{"PLACED BY", "REPLICA SETS", "LEAST", "MOST", "LEAST AFTER", "MOST AFTER"}, rows)
	simulatedLoads(w, in, results)
	simulatedSteps(w, in, results)
	simulatedLosses(w, in, results)
	simulatedBars(w, results[0])
	simulatedShards(w, in, results[0].Shardings)
}

func simulatedSteps(w io.Writer, in simulate.Input, results []simulate.Result) {
	if len(results[0].Steps) == 0 {
		return
	}
	fmt.Fprintf(w, "\nReplicas that each step moves, in percent of all:\n")
	heading := []string{"STEP"}
	for _, r := range results {
		heading = append(heading, strings.ToUpper(r.Name))
	}
	var rows [][]string
	for k := range results[0].Steps {
		row := []string{stepName(in, k)}
		for _, r := range results {
			row = append(row, percent(r.Steps[k]/float64(in.RF)))
		}
		rows = append(rows, row)
	}
	display.Table(w, heading, rows)
}

func stepName(in simulate.Input, k int) string {
	if k < in.Add {
		return fmt.Sprintf("+ n%d", len(in.Nodes)+k+1)
	}
	return fmt.Sprintf("- n%d", k-in.Add+1)
}

func simulatedLosses(w io.Writer, in simulate.Input, results []simulate.Result) {
	if in.Fail == 0 {
		return
	}
	fmt.Fprintf(w, "\nIf random nodes are down at the same time (before the change): the probability that any series is below its\n")
	fmt.Fprintf(w, "write quorum, and the average share of series below it, of failed requests with %.0f series, and of affected tenants:\n", in.Request)
	var rows [][]string
	for k := range results[0].Losses {
		for _, r := range results {
			l := r.Losses[k]
			rows = append(rows, []string{
				fmt.Sprint(l.Nodes), r.Name, percent(l.Any), percent(l.Part), percent(l.Requests), display.Bar(int(math.Round(100*l.Requests)), 20), percent(l.Tenants), combinations(l),
			})
		}
	}
	display.Table(w, []string{"DOWN", "PLACED BY", "ANY", "SERIES", "REQUESTS", "", "TENANTS", "COMBINATIONS"}, rows)
	replicaSetsEffect(w, in, results)
}

// replicaSetsEffect prints how the number of distinct replica sets affects the impact of node
// failures.
func replicaSetsEffect(w io.Writer, in simulate.Input, results []simulate.Result) {
	for k, many := range results[0].Losses {
		if many.Any == 0 {
			continue
		}
		few := results[1]
		fmt.Fprintf(w, "\nWith %d of %d nodes down, %s of the requests fail if there are %d replica sets, and %s if there are %d.\n",
			many.Nodes, len(in.Nodes), percent(many.Requests), results[0].Sets, percent(few.Losses[k].Requests), few.Sets)
		fmt.Fprintf(w, "The share of series below their quorum is similar: %s and %s. Few sets concentrate a loss, but a change moves most of them.\n",
			percent(many.Part), percent(few.Losses[k].Part))
		return
	}
}

func combinations(l simulate.Loss) string {
	if l.All {
		return fmt.Sprintf("all %d", l.Tries)
	}
	return fmt.Sprintf("%d at random", l.Tries)
}

// maxBarNodes is the maximum number of nodes for which per-node bars are printed.
const maxBarNodes = 40

func simulatedBars(w io.Writer, r simulate.Result) {
	if len(r.Before) > maxBarNodes {
		return
	}
	most := 0.0
	for i := range r.Before {
		most = max(most, r.Before[i], r.After[i])
	}
	fmt.Fprintf(w, "\nSeries of each node by the %s, before and after:\n", r.Name)
	rows := make([][]string, 0, len(r.Before))
	for i := range r.Before {
		rows = append(rows, []string{
			fmt.Sprintf("n%d", i+1), display.Count(r.Before[i]), strings.Repeat("█", int(math.Round(24*r.Before[i]/most))),
			display.Count(r.After[i]), strings.Repeat("█", int(math.Round(24*r.After[i]/most))),
		})
	}
	display.Table(w, []string{"NODE", "BEFORE", "", "AFTER", ""}, rows)
}

// percent formats a fraction as a percentage, with more decimals for small values.
func percent(part float64) string {
	switch p := 100 * part; {
	case p == 0:
		return "0"
	case p < 0.01:
		return "<0.01%"
	case p < 10:
		return fmt.Sprintf("%.2f%%", p)
	default:
		return fmt.Sprintf("%.1f%%", p)
	}
}

// SimulationJSON returns the simulation results in the structure used for JSON output.
func SimulationJSON(in simulate.Input, results []simulate.Result) any {
	placements := []any{}
	for _, r := range results {
		moved, losses := []float64{}, []any{}
		for _, m := range r.Steps {
			moved = append(moved, m/float64(in.RF))
		}
		for _, l := range r.Losses {
			losses = append(losses, map[string]any{
				"nodes": l.Nodes, "any": l.Any, "series": l.Part, "requests": l.Requests, "tenants": l.Tenants, "combinations": l.Tries, "all": l.All,
			})
		}
		placements = append(placements, map[string]any{
			"placed_by": r.Name, "replica_sets": r.Sets, "series_before": r.Before, "series_after": r.After, "moved": moved, "losses": losses,
		})
	}
	return map[string]any{
		"nodes": len(in.Nodes), "replication_factor": in.RF, "write_quorum": in.Quorum, "slots": in.Slots, "placements": placements,
		"shardings": shardsJSON(results[0].Shardings),
	}
}
