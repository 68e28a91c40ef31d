package rules

import (
	"fmt"
	"slices"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/rulefmt"

	"github.com/muster-metrics/muster/cluster/ruler"
	"github.com/muster-metrics/muster/cluster/ruler/rulefile"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// LookbackWarnings names the groups in valid files whose newest recorded sample can be too old for an instant query.
// offset is the tenant's rules.query_offset.
func LookbackWarnings(files []*clusterpb.RuleFile, offset time.Duration) []string {
	var names []string
	for _, file := range files {
		groups, _ := rulefile.Decode(file.GetText()) // the file has been checked
		for i, g := range groups {
			d := ruler.Definition{Spec: ruler.WithOffset(&groups[i], offset)}
			if d.ExceedsLookback() && slices.ContainsFunc(g.Rules, func(r rulefmt.Rule) bool { return r.Record != "" }) {
				names = append(names, fmt.Sprintf("%s (%s + %s)", state.Quote(file.GetNamespace()+"/"+g.Name), model.Duration(d.Interval()), model.Duration(d.QueryOffset())))
			}
		}
	}
	if len(names) == 0 {
		return nil
	}
	return []string{"interval + query_offset exceeds the lookback of 5m, so instant queries and alerts miss the recorded series of these groups at times: " +
		state.ShortList(names) + "; shorten the interval or the offset, or read the series with last_over_time"}
}
