package ringreport

import (
	"fmt"
	"io"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cmd/muster/cli/display"
	"github.com/muster-metrics/muster/ring/simulate"
)

// loadsOf returns the node loads before and after the change, for each placement strategy. A load
// is relative to the node's weight, so 1 is perfectly balanced. Removed nodes are omitted.
func loadsOf(in simulate.Input, results []simulate.Result) [][2][]float64 {
	var out [][2][]float64
	for k, r := range results {
		out = append(out, [2][]float64{relativeLoads(in, r.Before, k == 0), relativeLoads(in, r.After, k == 0)})
	}
	return out
}

func relativeLoads(in simulate.Input, load []float64, weighted bool) []float64 {
	weight := func(i int) float64 {
		if weighted && i < len(in.Nodes) && in.Nodes[i].Weight > 0 {
			return float64(in.Nodes[i].Weight)
		}
		return state.DefaultWeight
	}
	sum, weights := 0.0, 0.0
	for i, n := range load {
		if n > 0 {
			sum, weights = sum+n, weights+weight(i)
		}
	}
	var out []float64
	for i, n := range load {
		if n > 0 {
			out = append(out, n*weights/sum/weight(i))
		}
	}
	return out
}

// simulatedLoads prints a histogram of the node loads for each placement strategy.
func simulatedLoads(w io.Writer, in simulate.Input, results []simulate.Result) {
	const columns = 48
	loads := loadsOf(in, results)
	a := axisOf(loads)
	fmt.Fprintf(w, "\nNumber of nodes by load, relative to their weight (outliers at the ends):\n")
	rows := make([][]string, 0, 2*len(results))
	for k, r := range results {
		for i, when := range []string{"before", "after"} {
			rows = append(rows, []string{[]string{r.Name, ""}[i], when, a.histogram(loads[k][i], columns)})
		}
	}
	left, right := fmt.Sprintf("%.2f", a.least), fmt.Sprintf("%.2f", a.most)
	scale := []rune(left + strings.Repeat(" ", columns-len(left)-len(right)) + right)
	one, _ := a.at(1)
	if at := int(one*(columns-1)) - 1; at > len(left) && at < columns-len(right)-4 {
		copy(scale[at:], []rune("1.00"))
	}
	display.Table(w, []string{"PLACED BY", "", string(scale)}, rows)
}

// histogram renders a single-line histogram. A column is visible even if it counts only one node.
func (a axis) histogram(parts []float64, columns int) string {
	nodes := make([]int, columns)
	for _, p := range parts {
		at, _ := a.at(p)
		nodes[int(at*float64(columns-1)+0.5)]++
	}
	steps, most := []rune("▁▂▃▄▅▆▇█"), slices.Max(nodes)
	var text strings.Builder
	for _, n := range nodes {
		if n == 0 {
			text.WriteRune('·')
			continue
		}
		text.WriteRune(steps[(n*len(steps)-1)/most])
	}
	return text.String()
}

// maxDotNodes is the maximum number of nodes drawn as individual dots. Larger clusters are drawn as
// a histogram.
const maxDotNodes = 200

// drawLoads draws two rows of node loads for each placement strategy: before and after the change.
func drawLoads(d *svg, y float64, in simulate.Input, results []simulate.Result) float64 {
	y = drawTitle(d, y, "Load of the nodes", "series of a node relative to its weight: 1.00 is even; upper row: before the change, lower row: after it")
	loads := loadsOf(in, results)
	a := axisOf(loads)
	top := y
	var rows svg
	for k, r := range results {
		rows.text(svgLeft-56, y+22, "name", r.Name)
		for i, when := range []string{"before", "after"} {
			line := y + 11 + 15*float64(i)
			rows.text(svgLeft-12, line+4, "side", when)
			drawRow(&rows, line, k, a, loads[k][i])
		}
		y += 40
	}
	step := 0.05
	if a.most-a.least > 0.4 {
		step = 0.1
	}
	for n := math.Ceil(a.least/step - 1e-9); n*step <= a.most+1e-9; n++ {
		part := n * step
		at, _ := a.at(part)
		x, class := svgLeft+at*(svgRight-svgLeft), "grid"
		if part > 1-1e-9 && part < 1+1e-9 {
			class = "one"
		}
		d.line(x, top, x, y, class)
		d.text(x, y+14, "tick", fmt.Sprintf("%.2f", part))
	}
	d.WriteString(rows.String())
	return y + svgGap + 12
}

// drawRow draws one row of node loads, followed by the number of outliers.
func drawRow(d *svg, y float64, k int, a axis, parts []float64) {
	far, farthest := 0, 0.0
	bins := map[int]int{}
	most := 0
	for _, p := range parts {
		at, beyond := a.at(p)
		if beyond {
			far, farthest = far+1, max(farthest, p)
		}
		x := svgLeft + at*(svgRight-svgLeft)
		if len(parts) <= maxDotNodes {
			d.add(`<circle cx="%.1f" cy="%.1f" r="4" class="%s dot"><title>%.3f</title></circle>`, x, y, placedBy(k), p)
			continue
		}
		bin := int(x) / 3
		bins[bin]++
		most = max(most, bins[bin])
	}
	for _, bin := range slices.Sorted(maps.Keys(bins)) {
		h := 2 + 11*float64(bins[bin])/float64(most)
		d.add(`<rect x="%d" y="%.1f" width="3" height="%.1f" class="%s"/>`, bin*3, y+6-h, h, placedBy(k))
	}
	if far > 0 {
		d.text(svgRight+12, y+4, "note", fmt.Sprintf("%s, up to %.2f", display.Plural(far, "node"), farthest))
	}
}
