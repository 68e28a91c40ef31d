package entry

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cluster/timing"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/tsdb/durable"
)

// A node that rejoins a recovered cluster may know of changes that the recovery lost. It saves its
// former control state before discarding it, reports it as a member, and then deletes the file. After a
// crash at any step, it repeats the join or the report.

func (f *Formation) formerStatePath() string { return filepath.Join(f.DataDir, "former.snapshot") }

// saveFormerState saves the control state at the end of this node's Raft log, which includes the changes
// that were committed without this node learning so. Raft must be stopped. A state that may lack changes
// that the node once had proves nothing, and is not saved.
func (f *Formation) saveFormerState() error {
	defer f.findFormerState()
	if f.HasFormerState() || f.Raft.State().Cluster() == nil || f.Generation.Outdated() != "" || f.Raft.FSM.Doubted() != "" {
		return nil
	}
	store, err := f.Raft.OpenStore()
	if err != nil {
		return err
	}
	st, err := store.ReplayAll(f.Raft.FSM.Versions, f.Raft.FSM.Step)
	if err = errors.Join(err, store.Close()); err != nil {
		f.Log.Warn("cannot read the former control state", "err", err)
		return nil
	}
	header := state.ArchiveHeader{Node: f.Name, Version: f.Version, Local: true}
	if f.NewestSample != nil {
		header.Time = time.UnixMilli(min(f.NewestSample(), time.Now().UnixMilli()))
	}
	return durable.Replace(f.formerStatePath(), func(w io.Writer) error {
		_, err := st.WriteArchive(w, header)
		return err
	})
}

// HasFormerState reports whether a former control state is waiting to be reported. Until then, the
// cluster may have a shorter retention than this node's samples were stored with.
func (f *Formation) HasFormerState() bool { return f.hasFormerState.Load() }

func (f *Formation) findFormerState() {
	_, err := os.Stat(f.formerStatePath())
	f.hasFormerState.Store(err == nil)
}

// readFormerState returns the former control state, or an empty state if there is none or it is damaged.
func (f *Formation) readFormerState() (*state.Archive, error) {
	none := &state.Archive{State: state.EmptyState()}
	file, err := os.Open(f.formerStatePath())
	if errors.Is(err, fs.ErrNotExist) {
		return none, nil
	} else if err != nil {
		return nil, err
	}
	defer file.Close()
	former, err := state.ReadArchive(file)
	if errors.Is(err, state.ErrArchive) || err == nil && former.Header.ID != f.heldCluster().GetId() {
		f.Log.Warn("former control state is damaged or belongs to another cluster", "file", file.Name(), "err", err)
		return none, nil
	}
	return former, err
}

// ReportFormerState sends the reports that the cluster's recoveries need from this node, until ctx is done.
func (f *Formation) ReportFormerState(ctx context.Context, c Cluster) {
	report := func() {
		if !f.HasFormerState() && !slices.ContainsFunc(f.Raft.State().Cluster().GetLostHistory(), f.owesReport) {
			return
		}
		if _, err := c.Barrier(ctx); err != nil {
			return
		}
		if err := f.report(ctx, c); err != nil && ctx.Err() == nil {
			f.Log.Warn("cannot report the former control state, retrying", "err", err)
		}
	}
	report()
	timing.Every(ctx, f.Timing.Report, report)
}

func (f *Formation) owesReport(l *clusterpb.LostHistory) bool {
	own := state.FormerStore(l, f.Raft.State().StoreByID(f.StoreID[:]).GetNumber())
	return own != nil && !own.GetReported()
}

func (f *Formation) report(ctx context.Context, c Cluster) error {
	former, err := f.readFormerState()
	if err != nil {
		return err
	}
	st := f.Raft.State()
	for _, l := range st.Cluster().GetLostHistory() {
		var parts []*clusterpb.ReportFormerState
		switch revision := former.State.Revision(); {
		case len(l.GetStores()) > 0 && revision > 0 && revision < l.GetBefore():
			parts = reportOf(former, st, l, c.Time().UnixMilli())
		case f.owesReport(l):
			parts = []*clusterpb.ReportFormerState{{}}
		}
		for i, part := range parts {
			part.Recovery, part.Store, part.Last = l.GetBefore(), st.StoreByID(f.StoreID[:]).GetNumber(), i == len(parts)-1
			answer, err := c.Propose(ctx, &clusterpb.Command{Actor: "node", Source: f.Name, Change: &clusterpb.Command_ReportFormerState{ReportFormerState: part}})
			if err != nil {
				return err
			}
			if answer.GetRefusal() != nil {
				return &state.RefusedError{Refusal: answer.GetRefusal()}
			}
		}
	}
	defer f.findFormerState()
	return os.RemoveAll(f.formerStatePath())
}

// awaitReport waits until the former control state has been reported.
func (f *Formation) awaitReport(ctx context.Context) error {
	for f.HasFormerState() {
		if err := f.Raft.Pause(ctx); err != nil {
			return fmt.Errorf("join: this node is active, and is still reporting its former control state in the background: %w", err)
		}
	}
	return nil
}

// maxReportBytes is the size at which a report continues in another command.
const maxReportBytes = 256 << 10

// reportOf describes the time that the recovery l of the state st has lost, according to a former state.
func reportOf(former *state.Archive, st *state.State, l *clusterpb.LostHistory, now int64) []*clusterpb.ReportFormerState {
	was := former.State
	part := &clusterpb.ReportFormerState{Revision: was.Revision(), WrittenUntilMs: max(former.Header.Time.UnixMilli(), 0)}
	parts := []*clusterpb.ReportFormerState{part}
	if was.Revision() <= l.GetAfter() || slices.ContainsFunc(l.GetStores(), func(s *clusterpb.FormerStore) bool { return s.GetRevision() >= was.Revision() }) {
		return parts
	}
	for _, s := range was.Stores() {
		one := &clusterpb.Store{Id: s.GetId(), Node: s.GetNode()}
		if was.Holder(state.StoreOf(s.GetNumber())) != nil || s.GetAwaited() > l.GetAfter() {
			part.Members = append(part.Members, one)
		} else if known := st.StoreByID(s.GetId()); known == nil || state.FormerStore(l, known.GetNumber()) != nil {
			part.Departed = append(part.Departed, one)
		}
	}
	size := 0
	was.WalkTenantsWithData(func(t *clusterpb.Tenant) {
		one := &clusterpb.FormerTenant{Tenant: proto.CloneOf(t), Deleted: was.Tenant(t.GetId()) == nil, Quorum: uint32(lowestQuorum(was, t, l.GetAfter()))}
		one.Tenant.PastRoutes, one.Tenant.Windows = nil, slices.Concat(was.Cluster().GetWindows(), t.GetWindows())
		then, is := was.TenantConfig(t), st.TenantConfig(cmp.Or(st.TenantWithData(t.GetId()), t))
		if state.ShorterRetention(then.ConfiguredRetention, is.ConfiguredRetention) {
			one.Tenant.ExpiredBeforeMs = max(was.ExpiredBefore(t, now), 0)
		}
		spec := cmp.Or(one.Tenant.Spec, &clusterpb.TenantSpec{}) // a longer retention may come from lost defaults
		if state.ShorterRetention(is.ConfiguredRetention, then.ConfiguredRetention) {
			one.Tenant.Spec, spec.RetentionMs = spec, &then.ConfiguredRetention
		}
		if state.ShorterRetention(is.ConfiguredBucketRetention, then.ConfiguredBucketRetention) {
			one.Tenant.Spec, spec.BucketRetentionMs = spec, &then.ConfiguredBucketRetention
		}
		if size += one.SizeVT(); size > maxReportBytes {
			part, size = &clusterpb.ReportFormerState{Revision: was.Revision()}, one.SizeVT()
			parts = append(parts, part)
		}
		part.Tenants = append(part.Tenants, one)
	})
	return parts
}

// lowestQuorum returns the lowest write quorum with which a tenant's samples can have been acknowledged
// after a revision, or 0 if none can have been.
func lowestQuorum(st *state.State, t *clusterpb.Tenant, after uint64) (lowest int) {
	open := func(closed uint64) bool { return closed == 0 || closed > after }
	for _, r := range append(slices.Clone(t.GetPastRoutes()), t.GetRoute()) {
		if table := st.TableOf(t, r); table != nil && open(r.GetClosed()) {
			for s := range table.Spans() {
				if open(s.Closed) && s.Need() > 0 {
					lowest = min(s.Quorum, cmp.Or(lowest, ring.MaxReplicas))
				}
			}
		}
	}
	return lowest
}
