package leader

import (
	"context"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// confirmFsync records that a tenant's samples are fsynced, once every member uses that setting and
// has finished the writes that began without it.
func (l *Term) confirmFsync(ctx context.Context) error {
	if l.fsyncChecked == l.Raft.State().Revision() || !l.clock.IsSure() {
		return nil
	}
	f := l.gather()
	through, announced := f.st.Revision(), announcements(f)
	for _, m := range f.st.Members() {
		through = min(through, announced[state.StoreOf(m.GetStore())])
	}
	if through <= l.fsyncChecked {
		return nil
	}
	due := false
	f.st.WalkTenants("", func(t *clusterpb.Tenant) bool {
		due = state.CanConfirmFsync(f.st, t, through)
		return !due
	})
	if due {
		return l.commit(ctx, &clusterpb.Command{Change: &clusterpb.Command_ConfirmFsync{ConfirmFsync: &clusterpb.ConfirmFsync{Through: through}}})
	}
	l.fsyncChecked = through
	return nil
}
