// Package relabel applies the tenants' relabelling rules to series, and splits a request into
// tenants by the value of a label. It stores nothing.
package relabel

import (
	"context"
	"fmt"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/relabel"
)

// maxTrialBytes limits the size of the labels that a rule may produce in a trial. Rules can
// multiply the size of labels, and users may run a trial without permission to configure rules.
const maxTrialBytes = 128 << 10

// Trial is a dry run of relabelling rules on a tenant's series. It stores nothing.
type Trial struct {
	Tenant string
	Label  string // label that names a series' tenant; "" if requests are not split
	// KeepsLabel is true if series are stored with Label.
	KeepsLabel bool
	Rules      []*relabel.Config
}

// Run returns the labels with which a series would be stored, or empty labels if it would be
// dropped. In that case it also returns the number of the rule that drops it, starting at 1, or 0
// if the rules removed all labels.
func (t *Trial) Run(ctx context.Context, series labels.Labels) (ls labels.Labels, rule int, err error) {
	build := labels.NewBuilder(series)
	if t.Label != "" {
		if of := series.Get(t.Label); of != "" && of != t.Tenant {
			return ls, 0, fmt.Errorf("the label %s assigns the series to tenant %q", t.Label, of)
		}
		if !t.KeepsLabel {
			build.Del(t.Label)
		}
	}
	if err := ctx.Err(); err != nil {
		return ls, 0, err
	}
	// Claim that the labels are already as large as the limit. This forces applyRules to measure their
	// real size before the first rule that could grow them.
	return applyRules(build, maxTrialBytes, maxTrialBytes, t.Rules)
}
