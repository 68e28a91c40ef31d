package steady

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"
)

// The names of the systems to which limits apply.
const (
	Muster   = "muster"
	Baseline = "baseline"
)

// Limit bounds a figure of muster. Zero fields mean no limit.
type Limit struct {
	Max float64
	// Ratio is the maximum as a multiple of the baseline's figure. It applies only if there is a baseline.
	Ratio float64
}

// Report is a table with a column for each system. The first system is Muster.
type Report struct {
	Systems []string
	rows    []row
}

type row struct {
	name   string
	values []float64
	limit  Limit
}

// Add adds a row with a value for each system.
func (r *Report) Add(name string, limit Limit, values []float64) {
	r.rows = append(r.rows, row{name, values, limit})
}

// Print writes the table. It returns an error that lists the figures above their limits.
func (r *Report) Print(to io.Writer) (failed error) {
	w := tabwriter.NewWriter(to, 0, 4, 2, ' ', 0)
	fmt.Fprintf(w, "\t%s\tlimit\n", strings.Join(r.Systems, "\t"))
	baseline := slices.Index(r.Systems, Baseline)
	for _, row := range r.rows {
		fmt.Fprint(w, row.name)
		for _, v := range row.values {
			fmt.Fprintf(w, "\t%s", rounded(v))
		}
		most := row.limit.Max
		if row.limit.Ratio > 0 && baseline >= 0 {
			most = row.limit.Ratio * row.values[baseline]
		}
		if most == 0 {
			fmt.Fprintln(w, "\t")
			continue
		}
		fmt.Fprintf(w, "\t%s\n", rounded(most))
		if row.values[0] > most {
			failed = errors.Join(failed, fmt.Errorf("%s: %s is above the limit of %s", row.name, rounded(row.values[0]), rounded(most)))
		}
	}
	return errors.Join(failed, w.Flush())
}

func rounded(v float64) string {
	if v >= 100 {
		return fmt.Sprintf("%.0f", v)
	}
	return fmt.Sprintf("%.3g", v)
}
