// Compliance runs Prometheus' compliance suite for remote write receivers against a cluster of
// muster processes. It also checks the status code of every response, because the suite itself
// accepts any refusal of an unsupported feature. The suite covers remote write 2.0, and the
// requests in v1.go cover 1.0. The suite has its own module (suite/go.mod), which keeps its
// dependencies out of ours.
//
// With --alerts, it runs the suite for alert generators instead (alerts.go).
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
)

type options struct {
	binary, suite string
	alertSuite    string
	nodes         int
	verbose       bool
}

func main() {
	var o options
	flag.StringVar(&o.binary, "muster", "build/muster", "path to the muster binary")
	flag.StringVar(&o.suite, "suite", "scripts/compliance/suite", "directory of the suite's module")
	flag.StringVar(&o.alertSuite, "alerts", "", "run the suite for alert generators from the module in this directory")
	flag.IntVar(&o.nodes, "nodes", 3, "number of nodes in the test cluster")
	flag.BoolVar(&o.verbose, "v", false, "print every response")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	if err := run(ctx, o); err != nil {
		fmt.Fprintln(os.Stderr, "compliance:", err)
		stop()
		os.Exit(1)
	}
}

func run(ctx context.Context, o options) error {
	dir, err := os.MkdirTemp("", "compliance")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	if o.alertSuite != "" {
		return testAlerts(ctx, o, dir)
	}
	ctx, cancel := context.WithTimeout(ctx, 15*time.Minute)
	defer cancel()
	f, err := fleet.Start(ctx, fleet.Config{Binary: o.binary, Dir: dir, Nodes: o.nodes, Factor: min(3, o.nodes)})
	if err != nil {
		return err
	}
	defer f.Stop()
	node := f.Nodes[len(f.Nodes)-1] // Send the requests to a Raft follower, because most requests in production reach one.
	url := node.WriteURL()
	return errors.Join(testV1(ctx, o, url), testV2(ctx, o, url, dir))
}

// testV1 checks remote write 1.0.
func testV1(ctx context.Context, o options, url string) error {
	answers, err := askV1(ctx, url)
	if err != nil {
		return err
	}
	return report("remote write 1.0", answers, o.verbose)
}

// testV2 runs the suite, which checks remote write 2.0.
func testV2(ctx context.Context, o options, url, dir string) error {
	config := filepath.Join(dir, "config.yml")
	text := fmt.Sprintf("remote_write:\n  - name: %s\n    url: %s\n    headers:\n      THANOS-TENANT: compliance\n", receiver, url)
	if err := os.WriteFile(config, []byte(text), 0o600); err != nil {
		return err
	}
	answers, failed, err := runSuite(ctx, o.suite, config)
	if err != nil {
		return err
	}
	if len(answers) < minAnswers {
		return fmt.Errorf("the suite received %d responses, want at least %d", len(answers), minAnswers)
	}
	err = report("remote write 2.0", answers, o.verbose)
	if len(failed) > 0 {
		err = errors.Join(err, fmt.Errorf("the suite failed %d tests:\n  %s", len(failed), strings.Join(failed, "\n  ")))
	}
	return err
}

// answer holds the HTTP response to one compliance test, and the status codes allowed for
// it.
type answer struct {
	test string
	code int
	want []int
	body string
}

// report prints the responses with an unexpected status code, and a summary.
func report(what string, answers []answer, verbose bool) error {
	wrong := 0
	for _, a := range answers {
		ok := slices.Contains(a.want, a.code)
		if !ok {
			wrong++
		}
		if verbose || !ok {
			fmt.Printf("%-5v %d, want %v: %s %s\n", ok, a.code, a.want, a.test, strings.TrimSpace(a.body))
		}
	}
	fmt.Printf("%s: %d of %d responses have the expected status code\n", what, len(answers)-wrong, len(answers))
	if wrong > 0 {
		return fmt.Errorf("%s: %d responses have an unexpected status code", what, wrong)
	}
	return nil
}
