package cli

import (
	"cmp"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/muster-metrics/muster/api/usage"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cmd/muster/cli/display"
)

const usagePath = "/api/v1/usage"

// usageFlags returns the flags that sort and filter the tenant usage list.
func usageFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "sort", Value: "series", Usage: "sort key, largest first: " + strings.Join(usage.Sorts(), ", ")},
		&cli.StringFlag{Name: "match", Usage: "only tenants whose ID contains this text"},
		&cli.IntFlag{Name: "limit", Usage: "number of tenants to show, at most 1000", DefaultText: "100; in a terminal, top shows as many as fit"},
	}
}

func usageRequest(c *cli.Context) request {
	r := getRequest(usagePath)
	r.query = url.Values{"sort": {c.String("sort")}}
	if c.String("match") != "" {
		r.query.Set("match", c.String("match"))
	}
	if c.IsSet("limit") {
		r.query.Set("limit", fmt.Sprint(c.Int("limit")))
	}
	return r
}

func tenantUsage(std stdio) *cli.Command {
	return &cli.Command{
		Name: "usage", Usage: "show each tenant's resource usage, or one tenant's usage and largest metrics", ArgsUsage: "[ID]",
		Flags: usageFlags(),
		Action: func(c *cli.Context) error {
			id := c.Args().First()
			if id == "" {
				return sendAndPrint(c, std, usageRequest(c), std.usageList)
			}
			for _, f := range usageFlags() {
				if name := f.Names()[0]; c.IsSet(name) {
					return usageError(fmt.Errorf("--%s applies only to the tenant list: omit either the flag or the tenant ID", name))
				}
			}
			raw, err := sendRequest(c, getRequest(tenantPath(id)+"/usage"))
			if err != nil {
				return err
			}
			if err := printResponse(c, std, raw, std.usageOfTenant); err != nil || wantsJSON(c) {
				return err
			}
			status := getRequest(usage.StatusPath)
			status.query = url.Values{"tenant": {id}}
			return sendAndPrint(c, std, status, std.metrics)
		},
	}
}

// nearestLimit is the heading of the last column in the tenant usage list.
const nearestLimit = "NEAREST LIMIT"

// usageList prints a table of each tenant's usage, followed by the total.
func (s stdio) usageList(l usage.List) {
	rows := make([][]string, 0, len(l.Tenants)+1)
	row := func(name string, series, created int64, rate float64, refused uint64, memory, disk, bucket int64, limit string) {
		rows = append(rows, []string{
			name, display.Count(float64(series)), display.Count(float64(created)), display.Count(rate), display.Count(float64(refused)), size(memory), size(disk), size(bucket), limit,
		})
	}
	for _, t := range l.Tenants {
		row(t.ID, t.Series, t.NewSeries, t.SamplesPerSecond, t.Refused, t.MemoryBytes, t.DiskBytes, valueOrZero(t.BucketBytes), fullestLimit(t.Limits))
	}
	of := l.Sum
	row("all "+display.Count(float64(l.Total)), of.Series, of.NewSeries, of.SamplesPerSecond, of.Refused, of.MemoryBytes, of.DiskBytes, valueOrZero(of.BucketBytes), "")
	s.table([]string{"TENANT", "SERIES", "NEW/H", "SAMPLES/S", "REFUSED/H", "MEMORY", "DISK", "BUCKET", nearestLimit}, rows)
	s.missing(l.Missing)
}

// valueOrZero returns *n, or 0 if n is nil. An unknown size is printed the same way as 0.
func valueOrZero(n *int64) int64 {
	if n == nil {
		return 0
	}
	return *n
}

// fullestLimit describes the limit with the highest utilization.
func fullestLimit(limits []usage.Limit) string {
	part := func(l usage.Limit) float64 { return l.Used / float64(l.Of) }
	if len(limits) == 0 {
		return "-"
	}
	l := slices.MaxFunc(limits, func(a, b usage.Limit) int { return cmp.Compare(part(a), part(b)) })
	return fmt.Sprintf("%.0f%% of %s", 100*part(l), limitName(l))
}

// limitName returns the name of a limit, followed by its metric if it has one.
func limitName(l usage.Limit) string {
	if l.Metric == "" {
		return l.Limit
	}
	return l.Limit + " " + state.Quote(l.Metric)
}

// usageOfTenant prints one tenant's current usage and its trend over the last hour.
func (s stdio) usageOfTenant(t usage.OneTenant) {
	s.printf("TENANT %s  %s  ring %s\n\n", t.ID, t.State, dash(t.Ring))
	s.table([]string{"", "NOW", "LAST HOUR"}, [][]string{
		{"series", display.Count(float64(t.Series)), sparkline(t.History.Series)},
		{"new series", display.Count(float64(t.NewSeries)), ""},
		{"samples per second", display.Count(t.SamplesPerSecond), sparkline(t.History.SamplesPerSecond)},
		{"refused samples", display.Count(float64(t.Refused)), sparkline(t.History.Refused)},
		{"memory", size(t.MemoryBytes), ""},
		{"disk", size(t.DiskBytes), ""},
		{"bucket", size(valueOrZero(t.BucketBytes)), ""},
	})
	rows := [][]string{}
	for _, l := range t.Limits {
		rows = append(rows, []string{limitName(l), display.Count(l.Used), display.Count(float64(l.Of))})
	}
	s.section([]string{"LIMIT", "USED", "OF"}, rows)
	rows = nil
	for _, r := range t.RefusedByReason {
		rows = append(rows, []string{r.Reason, display.Count(float64(r.Samples))})
	}
	s.section([]string{"REFUSED", "SAMPLES"}, rows)
	rows = nil
	for _, reason := range slices.Sorted(maps.Keys(t.RefusedRequests)) {
		rows = append(rows, []string{reason, display.Count(float64(t.RefusedRequests[reason]))})
	}
	s.section([]string{"REFUSED AS A WHOLE", "REQUESTS"}, rows)
	if t.Dropped > 0 {
		s.section([]string{"ACKNOWLEDGED, NOT STORED", "SAMPLES"}, [][]string{{"dropped by relabel rules", display.Count(float64(t.Dropped))}})
	}
	s.missing(t.Missing)
}

// section prints a table preceded by a blank line, or nothing if the table has no rows.
func (s stdio) section(heading []string, rows [][]string) {
	if len(rows) > 0 {
		s.printf("\n")
		s.table(heading, rows)
	}
}

// sparkline draws values as a sparkline. Unknown values are drawn as spaces.
func sparkline(values []*float64) string {
	blocks := []rune("▁▂▃▄▅▆▇█")
	highest := 0.0
	for _, v := range values {
		if v != nil {
			highest = max(highest, *v)
		}
	}
	var b strings.Builder
	for _, v := range values {
		switch {
		case v == nil:
			b.WriteByte(' ')
		case highest == 0:
			b.WriteRune(blocks[0])
		default:
			b.WriteRune(blocks[int(*v/highest*float64(len(blocks)-1)+0.5)])
		}
	}
	return strings.TrimRight(b.String(), " ")
}

// metrics prints the metrics with the most series, the metrics with the most new series, and the
// labels with the most values.
func (s stdio) metrics(a struct {
	Data     usage.Status
	Warnings []string
},
) {
	for _, list := range []struct {
		heading []string
		counts  []usage.NamedCount
	}{
		{[]string{"METRIC", "SERIES"}, a.Data.SeriesCountByMetricName},
		{[]string{"METRIC", "NEW SERIES SINCE " + a.Data.NewSeriesSince}, a.Data.NewSeriesCountByMetricName},
		{[]string{"LABEL", "VALUES"}, a.Data.LabelValueCountByLabelName},
	} {
		var rows [][]string
		for _, c := range list.counts {
			rows = append(rows, []string{c.Name, display.Count(float64(c.Value))})
		}
		s.section(list.heading, rows)
	}
	for _, w := range a.Warnings {
		s.notef("%s\n", w)
	}
}
