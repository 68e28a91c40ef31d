package scenarios

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/robust/load"
	"github.com/muster-metrics/muster/scripts/robust/testbed"
	"github.com/muster-metrics/muster/tsdb/durable"
	"github.com/muster-metrics/muster/tsdb/journal"
)

// powerCut simulates a power failure. It kills a node, truncates the last seconds from its WALs,
// and changes the recorded boot ID so that the node detects a reboot. It also removes the journal,
// which would leave nothing to repair.
func powerCut(ctx context.Context, h *healRun) error {
	n := h.SomeNode()
	file, record := filepath.Join(n.Dir, "tenants", "run.json"), map[string]any{}
	if err := durable.ReadJSON(file, &record); err != nil {
		return err
	}
	logs, err := filepath.Glob(filepath.Join(n.Dir, "tenants", "*", "w[ab]l", "0*"))
	if len(logs) == 0 {
		return errors.Join(err, fmt.Errorf("%s has no WAL segments to truncate", n.Name))
	}
	synced := map[string]int64{}
	for _, log := range logs {
		info, err := os.Stat(log)
		if err != nil {
			return err
		}
		synced[log] = info.Size()
	}
	if err := fleet.Rest(ctx, 5*time.Second); err != nil {
		return err
	}
	h.Say("%s loses power", n.Name)
	outage := h.Kill(n)
	h.excused = append(h.excused, outage)
	record["boot_id"] = "before the power cut"
	errs := []error{durable.WriteJSON(file, record), os.RemoveAll(filepath.Join(n.Dir, "tenants", journal.DirName))}
	for log, size := range synced {
		errs = append(errs, os.Truncate(log, size))
	}
	return errors.Join(append(errs, h.Return(ctx, outage))...)
}

// toleratesAFailure waits until the cluster status reports that a node failure can be tolerated
// again, which requires that no store is missing samples.
func toleratesAFailure(ctx context.Context, h *healRun, _ load.Ledger) error {
	return h.await(ctx, func(ctx context.Context) error {
		st, err := h.Fleet.Nodes[0].Status(ctx)
		if err == nil && st.Tolerance < 1 {
			err = errors.New("the failure tolerance is 0")
		}
		return err
	})
}

// await retries f for up to five minutes until it returns nil. It is used for conditions that hold
// only after repair.
func (h *healRun) await(ctx context.Context, f func(context.Context) error) error {
	return fleet.AwaitWithin(ctx, 5*time.Minute, time.Second, f)
}

// emptyDisk waits for the cluster to accumulate samples, and then replaces a node's disk with an
// empty one.
func emptyDisk(ctx context.Context, h *healRun) error {
	if err := fleet.Rest(ctx, h.Away); err != nil {
		return err
	}
	n := h.SomeNode()
	h.Say("%s gets an empty disk", n.Name)
	outage := h.Kill(n)
	h.excused = append(h.excused, outage)
	if err := os.RemoveAll(n.Dir); err != nil {
		return err
	}
	if err := n.Start(ctx); err != nil {
		return err
	}
	if err := n.Join(ctx, h.SomeNode(n), "--replace"); err != nil {
		return err
	}
	return h.Await(ctx, outage)
}

// loseAnother runs after one node's disk was replaced and repaired, and forcibly removes a
// different node. All remaining nodes must still return complete query results.
func loseAnother(ctx context.Context, h *healRun, want load.Ledger) error {
	if err := toleratesAFailure(ctx, h, want); err != nil {
		return err
	}
	emptied := slices.IndexFunc(h.Fleet.Nodes, func(n *fleet.Node) bool { return h.excused[0].Of(n.Name) })
	stays := h.Fleet.Nodes[emptied]
	lost := h.SomeNode(stays)
	h.Say("%s is removed by force", lost.Name)
	errs := []error{h.Fleet.Remove(lost), h.await(ctx, func(ctx context.Context) error {
		_, err := stays.CLI(ctx, "cluster", "remove", lost.Name, "--force")
		return err
	})}
	now := time.Now().Truncate(time.Second)
	for _, n := range h.Fleet.Nodes {
		errs = append(errs, h.query(ctx, n, want, now.Add(-3*time.Hour), now))
	}
	return errors.Join(errs...)
}

// standIns kills a node for longer than the dead_after setting, so that its slots move to other
// nodes, and then kills a second node. The first node must get slots again when both are back.
func standIns(ctx context.Context, h *healRun) error {
	first := h.SomeNode()
	second := h.SomeNode(first)
	through := h.SomeNode(first, second)
	holds := func(wanted bool) func(context.Context) error {
		return func(ctx context.Context) error {
			t, err := testbed.TableOf(ctx, through)
			has := slices.ContainsFunc(t.Slots, func(s testbed.Slot) bool { return slices.Contains(s.Replicas, first.Name) })
			if err == nil && (has != wanted || t.Moving > 0) {
				err = fmt.Errorf("%s holds slots: %v; %d slots are moving", first.Name, has, t.Moving)
			}
			return err
		}
	}
	if _, err := through.CLI(ctx, "settings", "set", "dead_after="+(h.Away/2).String()); err != nil {
		return err
	}
	h.Say("kill %s until it has stand-ins", first.Name)
	outage := h.Kill(first)
	h.excused = append(h.excused, outage)
	if err := fleet.Rest(ctx, h.Away/2); err != nil {
		return err
	}
	if err := h.await(ctx, holds(false)); err != nil {
		return err
	}
	// Wait for the writes that were routed by the old slot table to finish.
	if err := fleet.Rest(ctx, settleTime); err != nil {
		return err
	}
	if err := h.fail(ctx, testbed.Kill, second, h.Away/4); err != nil {
		return err
	}
	if err := h.Return(ctx, outage); err != nil {
		return err
	}
	return h.await(ctx, holds(true))
}
