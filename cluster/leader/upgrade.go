package leader

import (
	"context"
	"fmt"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// upgrade raises the cluster version once all members have supported a newer version for a while.
// The change is irreversible, so the delay gives operators time to stop a node that was upgraded by
// mistake.
func (l *Term) upgrade(ctx context.Context) error {
	f := l.gather()
	to := CommonVersion(f, l.Raft.FSM.Versions.Newest)
	if l.supported != to {
		l.supported, l.supportedSince = to, f.now
	}
	if to <= f.st.Version() || f.now.Sub(l.supportedSince) < f.timing.Upgrade {
		return nil
	}
	raise := &clusterpb.RaiseVersion{Version: to}
	if l.UpgradeNetworks != nil && to >= uint32(state.SafeDefaults) && !f.st.Supports(state.SafeDefaults) {
		networks, err := l.UpgradeNetworks(ctx)
		if err != nil {
			return fmt.Errorf("collect the addresses that cluster version %d must trust: %w", to, err)
		}
		raise.TrustedNetworks = networks
	}
	return l.raise(ctx, raise)
}

// endHold raises the cluster version to state.ServedVersion as soon as all members support it. The newest version
// follows as in any upgrade, so that the nodes first see which addresses send to them.
func (l *Term) endHold(ctx context.Context) error {
	f := l.gather()
	if commonVersionOf(f, f.st.AwaitedMembers(), state.ServedVersion) < state.ServedVersion {
		return nil
	}
	return l.raise(ctx, &clusterpb.RaiseVersion{Version: state.ServedVersion})
}

func (l *Term) raise(ctx context.Context, raise *clusterpb.RaiseVersion) error {
	if err := l.commit(ctx, &clusterpb.Command{Change: &clusterpb.Command_RaiseVersion{RaiseVersion: raise}}); err != nil {
		return fmt.Errorf("raise the cluster version to %d: %w", raise.GetVersion(), err)
	}
	l.Log.Info("cluster version raised", "version", raise.GetVersion())
	return nil
}

// CommonVersion returns the newest cluster version that every member supports, capped at newest. It
// returns 0 while any member is not live.
func CommonVersion(f *Facts, newest uint32) uint32 { return commonVersionOf(f, f.st.Members(), newest) }

func commonVersionOf(f *Facts, members []*clusterpb.Member, newest uint32) uint32 {
	for _, m := range members {
		if !f.heard.Live(m, f.now) {
			return 0
		}
		c, _ := f.heard.Of(m)
		newest = min(newest, state.ReportedVersions(c.Report.GetClusterVersionMin(), c.Report.GetClusterVersionMax()).Newest)
	}
	return newest
}
