package demo

import (
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/proto/storepb"
)

// wantUp is the expected count(up) of each tenant, because each writer scrapes all nodes.
const wantUp = nodes

// verify checks every node with a query and a StoreAPI request, and returns the problems found.
func (d *demo) verify(ctx context.Context) []string {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	var problems []string
	for _, n := range d.fleet.Nodes {
		counts, err := countUp(ctx, n)
		switch {
		case err != nil:
			problems = append(problems, fmt.Sprintf("query on %s failed: %v", n.Name, err))
		case !maps.Equal(counts, map[string]int{defaultTenant: wantUp, tenantA: wantUp, tenantB: wantUp}):
			problems = append(problems, fmt.Sprintf("%s counts %v, want %d series for each tenant", n.Name, counts, wantUp))
		}
		if err := d.checkHistory(ctx, n); err != nil {
			problems = append(problems, fmt.Sprintf("query of the bucket on %s failed: %v", n.Name, err))
		}
		streamed, err := streamedTenants(ctx, n)
		switch {
		case err != nil:
			problems = append(problems, fmt.Sprintf("StoreAPI request to %s failed: %v", n.Name, err))
		case !slices.Equal(streamed, tenants):
			problems = append(problems, fmt.Sprintf("StoreAPI of %s returns tenants %v, want %v", n.Name, streamed, tenants))
		}
	}
	return problems
}

// streamedTenants returns the sorted tenants whose series the StoreAPI of a node returns.
func streamedTenants(ctx context.Context, n *fleet.Node) ([]string, error) {
	seen := map[string]bool{}
	err := n.Series(ctx, &storepb.SeriesRequest{
		MinTime: 0, MaxTime: math.MaxInt64, SkipChunks: true,
		Matchers: []*storepb.LabelMatcher{{Type: storepb.LabelMatcher_RE, Name: "__name__", Value: ".+"}},
	}, func(s *storepb.Series) error {
		for _, l := range s.GetLabels() {
			if l.Name == "tenant_id" {
				seen[l.Value] = true
			}
		}
		return nil
	})
	return slices.Sorted(maps.Keys(seen)), err
}

// countUp runs count(up) by (tenant_id) on the node.
func countUp(ctx context.Context, n *fleet.Node) (map[string]int, error) {
	out, err := n.CLI(ctx, "query", "--all-tenants", "count(up) by (tenant_id)", "-o", "json")
	if err != nil {
		return nil, err
	}
	all, err := fleet.Results(out)
	counts := map[string]int{}
	for _, r := range all {
		for _, v := range r.Values {
			counts[r.Metric["tenant_id"]] = int(v)
		}
	}
	return counts, err
}
