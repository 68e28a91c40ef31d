package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"text/tabwriter"
	"time"
)

// measureFsync compares the writes of a cluster whose tenants have durability: fsync with those of a
// cluster whose tenants do not.
func measureFsync(ctx context.Context, o options) error {
	if o.times < 2 || o.fsync > o.series {
		return errors.New("--fsync needs --times of at least 2, and at least one series per tenant")
	}
	o.baseline, o.perReq = o.binary, min(o.perReq, o.series/o.fsync)
	var tenants []string
	for i := range o.fsync {
		tenants = append(tenants, fmt.Sprintf("tenant-%03d", i))
	}
	for _, nodes := range o.nodes {
		fmt.Printf("\nfsync against write on %d nodes: %d × %d series, %d samples per request, %d requests in flight; %d cycles of four bursts\n",
			nodes, o.fsync, o.series/o.fsync, o.perReq, o.inFlight, o.times)
		w := tabwriter.NewWriter(os.Stdout, 0, 4, 2, ' ', 0)
		c := comparison{options: o, tenants: tenants, table: w}
		if err := errors.Join(c.run(ctx, nodes), w.Flush()); err != nil {
			return fmt.Errorf("%d nodes: %w", nodes, err)
		}
		for _, q := range []float64{0.5, 0.99} {
			fmt.Printf("latency p%.0f: %v against %v\n", 100*q, c.writes[0].Quantile(q).Round(100*time.Microsecond), c.writes[1].Quantile(q).Round(100*time.Microsecond))
		}
	}
	return nil
}
