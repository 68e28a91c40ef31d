package entry

import (
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// trustedNetworks returns the setting trusted_networks of a new cluster, which trusts base by default.
func (f *Formation) trustedNetworks(r InitRequest, base []string) []string {
	given := r.Networks
	if given == nil {
		given = f.InitialNetworks
	}
	switch {
	case given == nil && r.TrustPrivate:
		return state.JoinNetworks(base, state.PrivateNetworks())
	case given != nil && len(given) == 0:
		return nil
	default:
		return state.JoinNetworks(base, given)
	}
}

// withSafeDefaults upgrades the state of a recreated cluster at once, because this node is its only member, and adds
// the requested trusted networks.
func (f *Formation) withSafeDefaults(st *state.State, r InitRequest, now time.Time) (*state.State, error) {
	newest := f.Raft.FSM.Versions.Newest
	if newest < uint32(state.SafeDefaults) {
		return st, nil
	}
	apply := func(cmd *clusterpb.Command) error {
		cmd.Actor = r.Actor
		cmd.Source = r.Source
		cmd.TimeMs = max(now.UnixMilli(), 0)
		next, res := st.Apply(st.Revision()+1, cmd)
		if res.Refusal != nil {
			return &state.RefusedError{Refusal: res.Refusal}
		}
		st = next
		return nil
	}
	if !st.Supports(state.SafeDefaults) {
		if err := apply(&clusterpb.Command{Change: &clusterpb.Command_RaiseVersion{RaiseVersion: &clusterpb.RaiseVersion{Version: newest}}}); err != nil {
			return nil, err
		}
	}
	saved := state.TrustedNetworksOf(st.Settings())
	trusted := f.trustedNetworks(r, saved)
	if slices.Equal(trusted, saved) {
		return st, nil
	}
	settings := proto.CloneOf(st.Settings())
	state.SetSafeDefaults(settings, trusted)
	err := apply(&clusterpb.Command{Change: &clusterpb.Command_PutSettings{PutSettings: &clusterpb.PutSettings{Settings: settings}}})
	return st, err
}
