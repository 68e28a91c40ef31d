package cli

import (
	"context"
	"fmt"
	"net/url"
	"strconv"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/muster-metrics/muster/api/clusterstatus"
	"github.com/muster-metrics/muster/api/usertext"
	"github.com/muster-metrics/muster/cmd/muster/cli/display"
)

const (
	verifyPath = "/api/v1/cluster/verify"
	// compareWindow is the time range of samples that one request compares between replicas, and
	// compareTimeout is the timeout of that request.
	compareWindow  = time.Hour
	compareTimeout = 11 * time.Minute
	// compareDelay excludes recent samples from the comparison of replicas, because they may still
	// be in flight to some replicas.
	compareDelay = 2 * time.Minute
	// maxDifferences is the number of differences between replicas at which the comparison stops
	// early; a longer list would not be more useful.
	maxDifferences = 1000
)

func clusterVerify(std stdio) *cli.Command {
	return &cli.Command{
		Name:  "verify",
		Usage: "run all checks and suggest fixes; exits with 3 if a check fails",
		Flags: []cli.Flag{&cli.StringFlag{
			Name: "compare", Usage: "also compare all replicas' samples this far back, such as 24h or 7d; may take minutes", DefaultText: "no comparison",
		}},
		Action: func(c *cli.Context) error {
			if !c.IsSet("compare") {
				return printHealth(c, std, verifyPath, std.checks)
			}
			back, err := usertext.Duration(c.String("compare"))
			if err != nil || back <= 0 {
				return usageError(fmt.Errorf("--compare %q: want a duration such as 24h or 7d", c.String("compare")))
			}
			v, err := fetch[clusterstatus.Verification](c, verifyPath)
			if err != nil {
				return err
			}
			cl, err := newClient(c)
			if err != nil {
				return err
			}
			to := time.Now().Add(-compareDelay).Truncate(time.Minute)
			from := to.Add(-back).Truncate(time.Minute)
			found, err := std.compare(c.Context, cl, from, to)
			if err != nil {
				return err
			}
			v.AddSamples(from.UTC().Format(time.RFC3339), found)
			if wantsJSON(c) {
				err = std.json(v)
			} else {
				std.checks(v)
			}
			if err == nil && !v.Healthy {
				err = exitError{exitUnhealthy}
			}
			return err
		},
	}
}

// compare asks all nodes to compare their samples in [from, to) with the other replicas, one hour
// at a time, and prints the progress.
func (s stdio) compare(ctx context.Context, cl *client, from, to time.Time) (all clusterstatus.Differences, err error) {
	incomplete := map[string]bool{}
	for from.Before(to) {
		next := from.Add(compareWindow).Truncate(compareWindow)
		if next.After(to) {
			next = to
		}
		r := getRequest("/api/v1/differences")
		r.query = url.Values{"from_ms": {strconv.FormatInt(from.UnixMilli(), 10)}, "to_ms": {strconv.FormatInt(next.UnixMilli()-1, 10)}}
		var found clusterstatus.Differences
		reqCtx, cancel := context.WithTimeout(ctx, compareTimeout)
		err := cl.do(reqCtx, r, &found)
		cancel()
		if err != nil {
			return all, err
		}
		all.Differences = append(all.Differences, found.Differences...)
		for _, why := range found.Incomplete {
			if !incomplete[why] {
				incomplete[why] = true
				all.Incomplete = append(all.Incomplete, why)
			}
		}
		until := next.UTC().Format(time.RFC3339)
		s.notef("samples compared up to %s, %s\n", until, display.Plural(len(all.Differences), "difference"))
		if len(all.Differences) >= maxDifferences && next.Before(to) {
			all.Incomplete = append(all.Incomplete, "too many differences: samples after "+until+" were not compared")
			break
		}
		from = next
	}
	return all, nil
}

// checks prints the result of every check, followed by the next step for each failed check.
func (s stdio) checks(v clusterstatus.Verification) {
	failed := 0
	rows := make([][]string, 0, len(v.Checks))
	for _, c := range v.Checks {
		result := "ok"
		if !c.OK {
			result = "FAILED"
			failed++
		}
		rows = append(rows, []string{c.Name, result, c.Detail})
	}
	s.printf("CLUSTER %s  revision %d  %d checks, %d failed\n", v.Cluster, v.Revision, len(v.Checks), failed)
	s.table([]string{"CHECK", "RESULT", "DETAIL"}, rows)
	for _, c := range v.Checks {
		if !c.OK && c.Next != "" {
			s.printf("next for %s: %s\n", c.Name, c.Next)
		}
	}
}
