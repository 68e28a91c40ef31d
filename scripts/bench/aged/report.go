package aged

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
)

// Row identifies a line of the report.
type Row struct {
	Name string
	// Limit is the highest cost allowed for muster, as a multiple of the reference's. Zero means no limit.
	Limit float64
	// Aim is printed beside the limit, and is not checked.
	Aim string
}

// Report collects the measurements of all systems.
type Report struct {
	// Systems has the column titles: first muster, then the reference of the ratios if HasReference is set, then any others.
	Systems      []string
	HasReference bool

	rows    []Row
	bursts  map[Row][][]float64
	figures []string
	missed  error // limits of the figures
}

// AddBurst records each system's cost of one burst, in milliseconds. The last systems may be left out.
func (r *Report) AddBurst(row Row, costs []float64) {
	if r.bursts == nil {
		r.bursts = map[Row][][]float64{}
	}
	if r.bursts[row] == nil {
		r.rows = append(r.rows, row)
	}
	r.bursts[row] = append(r.bursts[row], costs)
}

// AddFigure adds a line with an absolute value for each system.
func (r *Report) AddFigure(name, format string, values []float64) {
	r.figures = append(r.figures, tableLine(figureCells(name, format, values), ""))
}

// AddLimitedFigure is like AddFigure. The row's limit applies to muster's absolute value, and needs no reference.
func (r *Report) AddLimitedFigure(row Row, format string, values []float64) {
	isMissed := values[0] > row.Limit
	if isMissed {
		r.missed = errors.Join(r.missed, fmt.Errorf("%s: %.3f, want at most %v", row.Name, values[0], row.Limit))
	}
	r.figures = append(r.figures, tableLine(figureCells(row.Name, format, values), row.limitCell("", isMissed)))
}

func (row Row) limitCell(unit string, isMissed bool) string {
	cell := fmt.Sprintf("%v%s", row.Limit, unit)
	if isMissed {
		cell += ", missed"
	}
	if row.Aim != "" {
		cell += "; aim: " + row.Aim
	}
	return cell
}

func figureCells(name, format string, values []float64) []string {
	cells := []string{name}
	for _, v := range values {
		cells = append(cells, fmt.Sprintf(format, v))
	}
	return cells
}

func tableLine(cells []string, limit string) string {
	return "| " + strings.Join(cells, " | ") + " | " + limit + " |\n"
}

// Print writes a Markdown table, and returns an error for each limit that muster exceeds.
func (r *Report) Print(w io.Writer) (missed error) {
	fmt.Fprint(w, tableLine(append([]string{""}, r.Systems...), "limit"))
	fmt.Fprintln(w, strings.Repeat("|---", len(r.Systems)+2)+"|")
	for _, row := range r.rows {
		cells := []string{row.Name}
		for system := range r.Systems {
			if system >= len(r.bursts[row][0]) {
				cells = append(cells, "")
				continue
			}
			cell := fmt.Sprintf("%.1f ms", Median(r.bursts[row], func(costs []float64) float64 { return costs[system] }))
			if r.HasReference && system != 1 {
				cell = fmt.Sprintf("%.3f × (%s)", r.ratio(row, system), cell)
			}
			cells = append(cells, cell)
		}
		limit := ""
		if r.HasReference && row.Limit > 0 {
			ratio := r.ratio(row, 0)
			// A cost below zero means that the background rate was overestimated.
			isMissed := ratio <= 0 || ratio > row.Limit
			if isMissed {
				missed = errors.Join(missed, fmt.Errorf("%s: %.3f times the cost of %s, want 0 to %v", row.Name, ratio, r.Systems[1], row.Limit))
			}
			limit = row.limitCell(" ×", isMissed)
		}
		fmt.Fprint(w, tableLine(cells, limit))
	}
	fmt.Fprint(w, strings.Join(r.figures, ""))
	return errors.Join(missed, r.missed)
}

func (r *Report) ratio(row Row, system int) float64 {
	return Median(r.bursts[row], func(costs []float64) float64 { return costs[system] / costs[1] })
}

// Median returns the median of a value that is derived from each of at least one measurement.
func Median(measurements [][]float64, value func([]float64) float64) float64 {
	var all []float64
	for _, m := range measurements {
		all = append(all, value(m))
	}
	slices.Sort(all)
	return (all[(len(all)-1)/2] + all[len(all)/2]) / 2
}
