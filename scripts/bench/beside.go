package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/robust/testbed"
)

// besidePrometheus runs a benchmark that needs Prometheus, in a new directory for each cluster size.
func besidePrometheus(ctx context.Context, o options, measure func(ctx context.Context, o options, nodes int) error) (err error) {
	if o.prometheus == "" {
		return errors.New("prometheus is not on the PATH: install it, or name the binary with --prometheus")
	}
	if o.labels < 9 {
		return fmt.Errorf("--labels is %d, but the selectors need at least 9", o.labels)
	}
	parent := o.dir
	for _, nodes := range o.nodes {
		if o.dir, err = os.MkdirTemp(parent, ""); err != nil {
			return err
		}
		if err := measure(ctx, o, nodes); err != nil {
			return fmt.Errorf("%d nodes: %w", nodes, err)
		}
	}
	return nil
}

// profile repeats some work for the given time while it saves the nodes' CPU profiles. It does nothing without --profiles.
func (o options) profile(ctx context.Context, f *fleet.Fleet, name string, d time.Duration, work func() error) error {
	if o.profiles == "" {
		return nil
	}
	if err := os.MkdirAll(o.profiles, 0o700); err != nil {
		return err
	}
	r := &testbed.Run{Fleet: f, Dir: o.profiles, Profile: true, Say: progress, Out: os.Stderr}
	return r.NewMeter(nil).Phase(ctx, name, func(context.Context) (err error) {
		for began := time.Now(); err == nil && time.Since(began) < d; {
			err = work()
		}
		return err
	})
}
