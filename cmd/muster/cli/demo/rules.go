package demo

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
)

const (
	recordedMetric = "job:up:sum"
	// The group's name makes n3 its owner, which is the node that the introduction suggests killing.
	ruleFile = `groups:
  - name: nodes
    interval: 5s
    query_offset: 5s
    rules:
      - record: ` + recordedMetric + `
        expr: sum by (job) (up)
`
)

// applyRules gives tenant-a a recording rule, and waits for its first sample.
func (d *demo) applyRules(ctx context.Context) error {
	n, file := d.fleet.Nodes[0], filepath.Join(d.dir, "demo.yml")
	if err := os.WriteFile(file, []byte(ruleFile), 0o600); err != nil {
		return err
	}
	if _, err := n.CLI(ctx, "rules", "apply", "--tenant", tenantA, file); err != nil {
		return err
	}
	return fleet.AwaitWithin(ctx, 2*time.Minute, time.Second, func(ctx context.Context) error {
		out, err := n.CLI(ctx, "query", "-t", tenantA, "-o", "json", recordedMetric)
		if err != nil {
			return err
		}
		if up, err := fleet.SumOf(out); err != nil || up == 0 {
			return errors.Join(fmt.Errorf("%s has no sample", recordedMetric), err)
		}
		return nil
	})
}
