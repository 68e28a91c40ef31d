package rollout

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/robust/load"
)

// rulesVersion is the cluster version from which rules are evaluated.
const rulesVersion = 7

const recordedMetric = "upgrade:series:count"

var (
	// recordedExpr counts series that were written during the upgrade.
	recordedExpr = "count(last_over_time(" + load.Name(0) + "[1h]))"
	ruleFile     = fmt.Sprintf("groups: [{name: upgrade, interval: 5s, rules: [{record: %q, expr: %q}]}]\n", recordedMetric, recordedExpr)
)

// checkRulesRefused checks that an upgraded node refuses rules while other nodes run a release that cannot store them.
func (u *upgrade) checkRulesRefused(ctx context.Context, n *fleet.Node) {
	if u.version >= rulesVersion {
		return
	}
	err := u.ApplyRules(ctx, n, loaded[0], ruleFile)
	if want := fmt.Sprint("needs cluster version ", rulesVersion); err == nil || !strings.Contains(err.Error(), want) {
		u.Found("rules on %s, while other nodes run %s: got the error %v, want %q", n.Name, u.Release.Name, err, want)
	}
}

// checkRules applies a recording rule, and waits until every node returns its result.
func (u *upgrade) checkRules(ctx context.Context) error {
	if err := u.ApplyRules(ctx, u.Fleet.Nodes[0], loaded[0], ruleFile); err != nil {
		return err
	}
	return fleet.AwaitWithin(ctx, retryTimeout, time.Second, func(ctx context.Context) error {
		for _, n := range u.Fleet.Nodes {
			series, err := n.Sum(ctx, loaded[0], recordedMetric+" == "+recordedExpr, time.Now())
			if err != nil {
				return err
			}
			if series == 0 {
				return fmt.Errorf("on %s, %s is missing or differs from %s", n.Name, recordedMetric, recordedExpr)
			}
		}
		return nil
	})
}
