package cli

import (
	"context"
	"fmt"
	"net/url"
	"strconv"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/api/usertext"
	"github.com/muster-metrics/muster/cmd/muster/display"
)

const (
	verifyPath = "/api/v1/cluster/verify"
	// comparedAtOnce is the time whose samples are compared by one request, and compareTimeout
	// bounds such a request.
	comparedAtOnce = time.Hour
	compareTimeout = 11 * time.Minute
	// compareDelay leaves out samples that may still be under way to some replicas.
	compareDelay = 2 * time.Minute
	// maxDifferences ends a comparison: so many need no complete list.
	maxDifferences = 1000
)

func clusterVerify(std stdio) *cli.Command {
	return &cli.Command{
		Name:  "verify",
		Usage: "run all checks and say what to do about those that fail; exits with 3 if one fails",
		Flags: []cli.Flag{&cli.StringFlag{
			Name: "compare", Usage: "also compare the samples of all replicas back to so long ago, such as 24h or 7d; that may take minutes", DefaultText: "samples are not compared",
		}},
		Action: func(c *cli.Context) error {
			if !c.IsSet("compare") {
				return printHealth(c, std, verifyPath, std.checks)
			}
			back, err := usertext.Duration(c.String("compare"))
			if err != nil || back <= 0 {
				return usageError(fmt.Errorf("--compare %q: want a duration such as 24h or 7d", c.String("compare")))
			}
			v, err := fetch[admin.Verification](c, verifyPath)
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

// compare lets all nodes compare their samples of a time, and says how far they are.
func (s stdio) compare(ctx context.Context, cl *client, from, to time.Time) (all admin.Differences, err error) {
	incomplete := map[string]bool{}
	for from.Before(to) {
		next := from.Add(comparedAtOnce).Truncate(comparedAtOnce)
		if next.After(to) {
			next = to
		}
		r := getRequest("/api/v1/differences")
		r.query = url.Values{"from_ms": {strconv.FormatInt(from.UnixMilli(), 10)}, "to_ms": {strconv.FormatInt(next.UnixMilli()-1, 10)}}
		var found admin.Differences
		asking, cancel := context.WithTimeout(ctx, compareTimeout)
		err := cl.do(asking, r, &found)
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
		s.notef("samples compared until %s, %s\n", until, display.Plural(len(all.Differences), "difference"))
		if len(all.Differences) >= maxDifferences && next.Before(to) {
			all.Incomplete = append(all.Incomplete, "too many differences: what came after "+until+" was not compared")
			break
		}
		from = next
	}
	return all, nil
}

// checks prints all checks, and then what to do about those that failed.
func (s stdio) checks(v admin.Verification) {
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
