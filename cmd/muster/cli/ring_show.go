package cli

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/api/clusterstatus"
	"github.com/muster-metrics/muster/cmd/muster/cli/display"
	"github.com/muster-metrics/muster/cmd/muster/cli/migrate"
)

func ringShow(std stdio) *cli.Command {
	return &cli.Command{
		Name:      "show",
		Usage:     "show a ring, its slot distribution and the progress of any move",
		ArgsUsage: "[RING]",
		Action: func(c *cli.Context) error {
			name := cmp.Or(c.Args().First(), "default")
			var ring migrate.Ring
			if !wantsJSON(c) { // only the text output needs the ring's settings; the JSON output contains only the slots
				var err error
				if ring, err = fetch[migrate.Ring](c, ringPath(name)); err != nil {
					return err
				}
			}
			return sendAndPrint(c, std, getRequest(ringPath(name)+"/slots"), func(a admin.Slots) { std.ring(ring, a) })
		},
	}
}

// ring prints a ring, with a bar for each node's share of the slots.
func (s stdio) ring(r migrate.Ring, a admin.Slots) {
	s.printf("RING %s  replication factor %d  write quorum %s  %d slots  version %d\n", r.Name, r.ReplicationFactor, r.WriteQuorum, r.Slots, r.Version)
	s.printf("tenants: %s\nnodes:   %s\nchanged: %s by %s\n\n", list(r.Tenants, "all that no other ring claims"), list(r.Nodes, "all active nodes"), dash(r.Changed), dash(r.ChangedBy))
	held, short := map[string]int{}, 0
	for _, slot := range a.Slots {
		for _, n := range slot.Replicas {
			held[n]++
		}
		if len(slot.Replicas) < r.ReplicationFactor {
			short++
		}
	}
	heading, rows := []string{"NODE", "SLOTS", "SHARE"}, [][]string{}
	gains := map[string]int{}
	if a.Move != nil {
		for _, g := range a.Move.Gains {
			gains[g.Node] = g.Slots
			held[g.Node] += 0 // also list nodes that do not hold any slots yet
		}
	}
	if len(gains) > 0 {
		heading = []string{"NODE", "SLOTS", "TO COME", "SHARE"}
	}
	for _, n := range sortedKeys(held) {
		row := []string{n, fmt.Sprint(held[n])}
		if len(gains) > 0 {
			row = append(row, fmt.Sprint(gains[n]))
		}
		rows = append(rows, append(row, strings.Repeat("█", held[n]*40/max(1, len(a.Slots)))+strings.Repeat("░", gains[n]*40/max(1, len(a.Slots)))))
	}
	s.table(heading, rows)
	if short > 0 {
		s.printf("! %d of %d slots have fewer than %d replicas\n", short, len(a.Slots), r.ReplicationFactor)
	}
	s.move(a.Move, r.Name)
	if r.ReplicationFactor == 2 && r.WriteQuorum == "majority" {
		s.printf("With two replicas, one is enough to acknowledge a write: while a node is down, query results for recent samples are incomplete.\n")
	}
}

// move prints the progress of a slot move, what it is waiting for, and how to resume it if it was
// cancelled.
func (s stdio) move(m *clusterstatus.Move, ring string) {
	if m == nil {
		return
	}
	s.printf("\nMOVE %s %d%%  %d of %d replicas", display.Bar(m.Percent, 40), m.Percent, m.Moved, m.Moved+m.Left)
	if m.ETASeconds != nil {
		s.printf("  %s left", time.Duration(*m.ETASeconds)*time.Second)
	}
	s.printf("\ncause: %s", m.Cause)
	if m.By != "" {
		s.printf(", by %s", m.By)
	}
	if m.Since != "" {
		s.printf(", since %s (revision %d)", m.Since, m.SinceRevision)
	}
	s.printf("\n")
	series := int64(0)
	for _, g := range m.Gains {
		series += g.Series
	}
	if series > 0 && m.State != "cancelled" {
		s.printf("to come: about %s series\n", thousands(series))
	}
	for _, w := range m.HeldUpBy {
		s.printf("waits: %s\n", w)
	}
	if m.State == "cancelled" {
		s.printf("cancelled: %s by %s; the slots stay where they are\ngo on:  muster ring rebalance %s\n", m.Cancelled, dash(m.CancelledBy), ring)
	}
}
