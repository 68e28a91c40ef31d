package cli

import (
	"fmt"
	"math"
	"os"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/muster-metrics/muster/api/usertext"
	"github.com/muster-metrics/muster/cmd/muster/ringreport"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/ring/simulate"
)

func ringSimulate(std stdio) *cli.Command {
	return &cli.Command{
		Name:  "simulate",
		Usage: "compute load, moves and losses of a cluster, and compare with other ways to place replicas; needs no server",
		Flags: []cli.Flag{
			&cli.IntFlag{Name: "nodes", Value: 30, Usage: "nodes before the change"},
			&cli.IntFlag{Name: "zones", Value: 3, Usage: "zones, to which the nodes are assigned in turn"},
			&cli.StringFlag{Name: "weights", Usage: "weights, which the nodes get in turn: 100,100,200", DefaultText: "all equal"},
			&cli.IntFlag{Name: "add", Value: 1, Usage: "nodes to add, one after the other"},
			&cli.IntFlag{Name: "remove", Usage: "nodes to remove after that, the oldest first"},
			&cli.IntFlag{Name: "replication-factor", Value: 3, Usage: "copies of each sample"},
			&cli.StringFlag{Name: "write-quorum", Value: "majority", Usage: "one, majority or all"},
			&cli.IntFlag{Name: "slots", Value: 4096, Usage: "number of slots, a power of two"},
			&cli.StringFlag{Name: "series", Value: "10M", Usage: "active series of all tenants: 500k, 10M, 1G"},
			&cli.IntFlag{Name: "tenants", Value: 100, Usage: "number of tenants"},
			&cli.Float64Flag{Name: "zipf", Value: 1, Usage: "how unequal the tenants are: the k-th has 1/k^zipf of the series of the first"},
			&cli.IntFlag{Name: "request-series", Value: 500, Usage: "series of one write request"},
			&cli.IntFlag{Name: "fail", Value: 3, Usage: "largest number of nodes that are down at the same time"},
			&cli.Uint64Flag{Name: "seed", Value: 1, Usage: "seed of the random numbers; the same seed gives the same result"},
			&cli.StringFlag{Name: "svg", Usage: "file for a drawing of the result"},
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
					return fmt.Errorf("write the drawing: %w", err)
				}
				std.notef("the drawing is in %s\n", f)
			}
			if wantsJSON(c) {
				return std.json(ringreport.SimulationJSON(in, results))
			}
			ringreport.Simulation(std.out, in, results)
			return nil
		},
	}
}

// maxLossCombinations bounds the combinations of lost nodes that are computed.
const maxLossCombinations = 20_000

// simulationInput reads the flags.
func simulationInput(c *cli.Context) (simulate.Input, error) {
	mode, err := ring.ParseMode(c.String("write-quorum"))
	if err != nil {
		return simulate.Input{}, err
	}
	series, err := usertext.Amount(c.String("series"))
	if err == nil && series < 0 {
		err = fmt.Errorf("%v: want a number from 0", series)
	}
	if err != nil {
		return simulate.Input{}, fmt.Errorf("--series: %w", err)
	}
	weights, err := parseWeights(c.String("weights"))
	if err != nil {
		return simulate.Input{}, fmt.Errorf("--weights: %w", err)
	}
	nodes, zones := c.Int("nodes"), c.Int("zones")
	if !c.IsSet("zones") {
		zones = max(1, min(zones, nodes))
	}
	switch {
	case nodes < 1 || nodes > 100_000:
		return simulate.Input{}, fmt.Errorf("--nodes %d: want 1 to 100000", nodes)
	case zones < 1 || zones > nodes:
		return simulate.Input{}, fmt.Errorf("--zones %d: want 1 to as many as nodes, %d", zones, nodes)
	}
	in := simulate.Input{
		Nodes: make([]simulate.Node, nodes), Add: c.Int("add"), Remove: c.Int("remove"),
		RF: c.Int("replication-factor"), Slots: c.Int("slots"), Series: series, Tenants: c.Int("tenants"), Zipf: c.Float64("zipf"),
		Request: float64(c.Int("request-series")), Fail: c.Int("fail"), Tries: maxLossCombinations, Seed: c.Uint64("seed"),
	}
	in.Quorum = mode.Quorum(in.RF)
	for i := range in.Nodes {
		in.Nodes[i].Zone = i % zones
		if len(weights) > 0 {
			in.Nodes[i].Weight = weights[i%len(weights)]
		}
	}
	return in, nil
}

// parseWeight reads the weight of a node.
func parseWeight(s string) (uint32, error) {
	n, err := usertext.Number(s)
	if err == nil && (n < 0 || n > math.MaxUint32) {
		err = fmt.Errorf("%q: want a number from 0", s)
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
			return nil, fmt.Errorf("%q: want numbers from 1, separated by commas", s)
		}
		out = append(out, n)
	}
	return out, nil
}
