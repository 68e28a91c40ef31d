package admin

import (
	"net/netip"
	"slices"

	"github.com/muster-metrics/muster/cluster/state"
)

// checkNetworks warns of the consequences of a change of trusted_networks.
func (w *warnings) checkNetworks(before, after []string, auth string) {
	wasTrusted, isTrusted := state.NewNetworkSet(before), state.NewNetworkSet(after)
	private := state.NewNetworkSet(state.PrivateNetworks())
	var ended, covered, public []string
	for _, network := range before {
		switch {
		case !isTrusted.Covers(network):
			ended = append(ended, network)
		case !isTrusted.Has(network):
			covered = append(covered, network)
		}
	}
	for _, network := range after {
		prefix, _ := netip.ParsePrefix(network)
		if !wasTrusted.Covers(network) && !private.Covers(network) && !prefix.IsSingleIP() {
			public = append(public, network)
		}
	}
	if len(ended) > 0 {
		hint := ""
		if slices.ContainsFunc(after, func(network string) bool { return !wasTrusted.Covers(network) }) {
			hint = "; trusted_networks+=NETWORK keeps the other networks"
		}
		w.addf("clients in %s are no longer trusted, and need TLS and a token%s", state.ShortList(ended), hint)
	}
	if len(covered) > 0 {
		w.addf("clients in %s stay trusted, because a wider network is listed", state.ShortList(covered))
	}
	if len(public) > 0 && auth == "header" {
		w.addf("every public address in %s can read and write all tenants without a token; tenant_auth=token requires tokens", state.ShortList(public))
	}
}
