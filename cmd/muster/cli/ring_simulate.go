package cli

import (
	"fmt"
	"math"
	"os"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/muster-metrics/muster/api/usertext"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cmd/muster/cli/ringreport"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/ring/simulate"
)

func ringSimulate(std stdio) *cli.Command {
	return &cli.Command{
		Name:  "simulate",
		Usage: "simulate a cluster's load, moves and losses under different replica placements; needs no server",
		Flags: []cli.Flag{
			&cli.IntFlag{Name: "nodes", Value: 30, Usage: "nodes before the change"},
			&cli.IntFlag{Name: "zones", Value: 3, Usage: "number of zones; nodes are assigned round-robin"},
			&cli.StringSliceFlag{Name: "weights", Usage: "node weights, assigned round-robin: 100,100,200", DefaultText: "all equal"},
			&cli.IntFlag{Name: "add", Value: 1, Usage: "nodes to add, one at a time"},
			&cli.IntFlag{Name: "remove", Usage: "nodes to remove afterwards, oldest first"},
			&cli.IntFlag{Name: "replication-factor", Value: 3, Usage: "replicas of each sample"},
			&cli.StringFlag{Name: "write-quorum", Value: "majority", Usage: "one, majority or all"},
			&cli.IntFlag{Name: "slots", Value: 4096, Usage: "number of slots, a power of two"},
			&cli.StringFlag{Name: "series", Value: "10M", Usage: "total active series: 500k, 10M, 1G"},
			&cli.IntFlag{Name: "tenants", Value: 100, Usage: "number of tenants"},
			&cli.Float64Flag{Name: "zipf", Value: 1, Usage: "tenant size skew: the k-th tenant has 1/k^zipf of the first tenant's series"},
			&cli.StringFlag{Name: "shards", Value: "auto", Usage: "the tenants' shards: auto, all or a power of two"},
			&cli.IntFlag{Name: "request-series", Value: 500, Usage: "series per write request"},
			&cli.IntFlag{Name: "fail", Value: 3, Usage: "maximum number of simultaneous node failures"},
			&cli.Uint64Flag{Name: "seed", Value: 1, Usage: "random seed; the same seed gives the same result"},
			&cli.StringFlag{Name: "svg", Usage: "write a chart of the result to this file"},
		},
		Action: func(c *cli.Context) error {
			in, err := simulationInput(c)
			if err != nil {
				return usageError(err)
			}
			results, err := simulate.Run(in)
			if err != nil {
				return usageError(err)
			}
			if f := c.String("svg"); f != "" {
				if err := os.WriteFile(f, []byte(ringreport.Drawing(in, results)), 0o600); err != nil {
					return fmt.Errorf("write the chart: %w", err)
				}
				std.notef("wrote the chart to %s\n", f)
			}
			if wantsJSON(c) {
				return std.json(ringreport.SimulationJSON(in, results))
			}
			ringreport.Simulation(std.out, in, results)
			return nil
		},
	}
}

// maxLossCombinations limits how many combinations of failed nodes the simulation evaluates.
const maxLossCombinations = 20_000

// simulationInput builds the simulation's input from the flags.
func simulationInput(c *cli.Context) (simulate.Input, error) {
	mode, err := ring.ParseMode(c.String("write-quorum"))
	if err != nil {
		return simulate.Input{}, err
	}
	series, err := usertext.Amount(c.String("series"))
	if err == nil && series < 0 {
		err = fmt.Errorf("%v: want a non-negative number", series)
	}
	if err != nil {
		return simulate.Input{}, fmt.Errorf("--series: %w", err)
	}
	weights, err := parseWeights(flagText(c, "weights"))
	if err != nil {
		return simulate.Input{}, fmt.Errorf("--weights: %w", err)
	}
	shards, err := state.ParseShards(c.String("shards"))
	if err != nil {
		return simulate.Input{}, fmt.Errorf("--shards %w", err)
	}
	nodes, zones := c.Int("nodes"), c.Int("zones")
	if !c.IsSet("zones") {
		zones = max(1, min(zones, nodes))
	}
	switch {
	case nodes < 1 || nodes > 100_000:
		return simulate.Input{}, fmt.Errorf("--nodes %d: want 1 to 100000", nodes)
	case zones < 1 || zones > nodes:
		return simulate.Input{}, fmt.Errorf("--zones %d: want 1 to %d, the number of nodes", zones, nodes)
	}
	in := simulate.Input{
		Nodes: make([]simulate.Node, nodes), Add: c.Int("add"), Remove: c.Int("remove"),
		RF: c.Int("replication-factor"), Slots: c.Int("slots"), Series: series, Tenants: c.Int("tenants"), Zipf: c.Float64("zipf"),
		Request: float64(c.Int("request-series")), Fail: c.Int("fail"), Tries: maxLossCombinations, Seed: c.Uint64("seed"),
	}
	in.Quorum, in.Shards = mode.Quorum(in.RF), int(shards)
	if shards == state.ShardsAuto {
		in.Shards = simulate.AutoShards
	}
	for i := range in.Nodes {
		in.Nodes[i].Zone = i % zones
		if len(weights) > 0 {
			in.Nodes[i].Weight = weights[i%len(weights)]
		}
	}
	return in, nil
}

// parseWeight parses a node weight.
func parseWeight(s string) (uint32, error) {
	n, err := usertext.Number(s)
	if err == nil && (n < 0 || n > math.MaxUint32) {
		err = fmt.Errorf("%q: want a non-negative integer", s)
	}
	return uint32(n), err
}

func parseWeights(s string) ([]uint32, error) {
	if s == "" {
		return nil, nil
	}
	var out []uint32
	for w := range strings.SplitSeq(s, ",") {
		n, err := parseWeight(w)
		if err != nil || n == 0 {
			return nil, fmt.Errorf("%q: want positive integers, separated by commas", s)
		}
		out = append(out, n)
	}
	return out, nil
}
