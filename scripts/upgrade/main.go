// Upgrade starts clusters of the last release and upgrades them node by node to the current
// build, under write load (see scripts/upgrade/rollout). With --preserve, it only saves a data
// directory as a fixture for the tests of later releases.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/muster-metrics/muster/scripts/robust/testbed"
	"github.com/muster-metrics/muster/scripts/upgrade/rollout"
)

func main() {
	binary := flag.String("muster", "build/muster", "path to the new muster binary")
	sizes := flag.String("nodes", "3,5", "cluster sizes, separated by commas")
	preserve := flag.String("preserve", "", "only save a data directory created by --muster to this archive file")
	scene := flag.String("scene", "", "with --preserve, save a whole cluster in this state: "+strings.Join(rollout.Scenes(), ", "))
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	do := func() error { return run(ctx, *binary, strings.Split(*sizes, ",")) }
	switch {
	case *preserve != "" && *scene != "":
		do = func() error { return rollout.SaveCluster(ctx, *binary, *scene, *preserve) }
	case *scene != "":
		do = func() error { return errors.New("--scene needs --preserve") }
	case *preserve != "":
		do = func() error { return rollout.SaveArchive(ctx, *binary, *preserve) }
	}
	err := do()
	if errors.Is(err, rollout.ErrNoRelease) {
		fmt.Println("not run: nothing was upgraded:", err)
		return
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "upgrade:", err)
		stop()
		os.Exit(1)
	}
}

func run(ctx context.Context, binary string, sizes []string) error {
	counts := make([]int, 0, len(sizes))
	for _, size := range sizes {
		nodes, err := strconv.Atoi(size)
		if err != nil || nodes < 3 {
			return fmt.Errorf("invalid --nodes value %q: want cluster sizes of at least 3, such as 3,5", size)
		}
		counts = append(counts, nodes)
	}
	dir, err := os.MkdirTemp("", "muster-upgrade")
	if err != nil {
		return err
	}
	release, err := rollout.LastRelease(ctx, ".", dir)
	if err != nil {
		return errors.Join(err, os.RemoveAll(dir))
	}
	began := time.Now()
	say := func(format string, args ...any) {
		fmt.Fprintf(os.Stderr, "%4.0fs %s\n", time.Since(began).Seconds(), fmt.Sprintf(format, args...))
	}
	for _, nodes := range counts {
		name := fmt.Sprintf("%d nodes of %s", nodes, release.Name)
		r := &testbed.Run{Binary: binary, Dir: filepath.Join(dir, fmt.Sprintf("%s-%d", release.Name, nodes)), Nodes: nodes, Say: say, Out: os.Stdout}
		err := rollout.Upgrade{Release: release, AwaitVersion: true}.Run(ctx, r)
		if err == nil {
			err = r.Report(name)
		}
		if err != nil {
			return fmt.Errorf("%s: %w\nlogs are in %s", name, err, dir)
		}
	}
	return os.RemoveAll(dir)
}
