package bucketadmin

import (
	"context"
	"maps"
	"net/http"
	"slices"

	"github.com/oklog/ulid/v2"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ship/catalogue"
)

// currentLosses returns a confirmed control state, and the newest catalogue.
func (h *handlers) currentLosses(ctx context.Context) (*state.State, *catalogue.Catalogue, error) {
	st, err := h.confirmedState(ctx)
	if err != nil {
		return nil, nil, err
	}
	if h.Catalogue == nil {
		return nil, nil, admin.Conflict(h.Node+" has no bucket", "start the nodes with --objstore.config-file")
	}
	ctx, cancel := context.WithTimeout(ctx, h.ReadTimeout)
	defer cancel()
	_, _ = h.Catalogue.Refresh(ctx) // an undo must also work while the bucket fails
	listed := h.Catalogue.Latest()
	if listed == nil {
		return nil, nil, admin.Conflict(h.Node+" has no catalogue of the bucket yet", "see `muster cluster status`, and repeat the command")
	}
	return st, listed, nil
}

func describeLoss(st *state.State, l *catalogue.Loss) admin.LostBlock {
	out := admin.LostBlock{ID: l.ID.String(), Tenant: l.Tenant, State: "lost", MinTime: l.MinTime, MaxTime: l.MaxTime, Samples: l.Samples, Damage: l.Damage}
	switch {
	case l.IsWithdrawn(st.Cluster()):
		out.State = "withdrawn"
	case l.IsAccepted(st.Cluster()):
		out.State = "accepted"
	case l.FinalMs == 0:
		out.State = "restoring"
	}
	return out
}

// lastingLosses returns admin.ImportListing.Losses.
func lastingLosses(st *state.State, losses []catalogue.Loss) (out []admin.LostBlock) {
	for _, l := range losses {
		isMissing := l.FinalMs != 0 && !l.IsWithdrawn(st.Cluster())
		if l.ExpiredMs == 0 && (l.Damage != "" || isMissing) {
			out = append(out, describeLoss(st, &l))
		}
	}
	return out
}

func (h *handlers) losses(r *http.Request) (any, error) {
	st, listed, err := h.currentLosses(r.Context())
	if err != nil {
		return nil, err
	}
	out := admin.LostBlocks{Blocks: []admin.LostBlock{}}
	for _, tenant := range slices.Sorted(maps.Keys(listed.Losses)) {
		for _, l := range listed.Losses[tenant] {
			if l.ExpiredMs == 0 {
				out.Blocks = append(out.Blocks, describeLoss(st, &l))
			}
		}
	}
	return out, nil
}

func readWithdrawal(r *http.Request) (req admin.LossWithdrawal, _ error) {
	if err := admin.Decode(r, &req); err != nil {
		return req, err
	}
	if len(req.Blocks) == 0 {
		return req, admin.BadInput("blocks", "name at least one block")
	}
	for i, text := range req.Blocks {
		id, err := ulid.ParseStrict(text)
		if err != nil || id.IsZero() {
			return req, admin.BadInput("blocks", "invalid block ID %s", state.Quote(text))
		}
		req.Blocks[i] = id.String()
	}
	slices.Sort(req.Blocks)
	req.Blocks = slices.Compact(req.Blocks)
	return req, nil
}

// withdrawLoss changes only the control state. The catalogue keeps the losses, so that it can be undone.
func (h *handlers) withdrawLoss(r *http.Request) (any, error) {
	dry, err := admin.IsDryRun(r)
	if err != nil {
		return nil, err
	}
	req, err := readWithdrawal(r)
	if err != nil {
		return nil, err
	}
	st, listed, err := h.currentLosses(r.Context())
	if err != nil {
		return nil, err
	}
	change, named, err := planWithdrawal(st, listed, req)
	if err != nil {
		return nil, err
	}
	out := admin.LostBlocks{Blocks: named, DryRun: dry}
	if dry || len(change.GetWithdraw())+len(change.GetReinstate()) == 0 {
		return out, nil
	}
	ctx, cancel := context.WithTimeout(r.Context(), h.ReadTimeout)
	defer cancel()
	command := admin.CommandOf(r)
	command.Change = &clusterpb.Command_AcceptLoss{AcceptLoss: change}
	resp, err := h.Cluster.Propose(ctx, command)
	if resp.GetRefusal() != nil {
		return nil, admin.Conflict(resp.GetRefusal().GetMessage(), "see `muster bucket losses`")
	}
	return out, err
}

// planWithdrawal returns the command for a request, and the named blocks. It fails if any of them is not eligible.
func planWithdrawal(st *state.State, listed *catalogue.Catalogue, req admin.LossWithdrawal) (change *clusterpb.AcceptLoss, named []admin.LostBlock, _ error) {
	byID := map[string]*catalogue.Loss{}
	for _, losses := range listed.Losses {
		for i := range losses {
			byID[losses[i].ID.String()] = &losses[i]
		}
	}
	change = &clusterpb.AcceptLoss{}
	for _, id := range req.Blocks {
		l := byID[id]
		if l == nil {
			return nil, nil, admin.Missing("block %s is not reported as lost: see `muster bucket losses`", id)
		}
		record := &clusterpb.WithdrawnLoss{Block: id, NoticedMs: l.NoticedMs}
		switch {
		case l.IsWithdrawn(st.Cluster()) != req.Undo: // the block already has the requested state
		case req.Undo:
			change.Reinstate = append(change.Reinstate, record)
		case l.Damage != "":
			return nil, nil, admin.Conflict("block "+id+" is damaged, not missing, so queries would still fail on it", "restore its files")
		case l.FinalMs == 0:
			return nil, nil, admin.Conflict("the nodes may still upload the samples of block "+id, "start all nodes, and wait for the uploads that `muster cluster blocks` shows")
		default:
			change.Withdraw = append(change.Withdraw, record)
		}
		named = append(named, describeLoss(st, l))
	}
	for _, w := range st.Cluster().GetWithdrawnLosses() {
		if byID[w.GetBlock()] == nil && w.GetNoticedMs() <= listed.ListedMs {
			change.Ended = append(change.Ended, w)
		}
	}
	return change, named, nil
}
