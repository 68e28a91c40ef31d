package clusterstatus

import (
	"slices"
	"strings"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// maxUntrustedWarnings limits the addresses that the status names. The next appear once these are trusted or gone.
const maxUntrustedWarnings = 10

// addUntrusted warns of the clients that are refused for their address, or will be at cluster version 11.
func (o *Status) addUntrusted(st *state.State, healths []*clusterpb.Health) {
	trusted := state.TrustedNetworksOf(st.Settings())
	if !st.Supports(state.SafeDefaults) {
		trusted = state.PrivateNetworks()
		for _, h := range healths {
			trusted = state.JoinNetworks(trusted, h.GetReport().GetInitialNetworks())
		}
	}
	var clients []*clusterpb.UntrustedClient
	var withFlag []*clusterpb.Report
	for _, h := range healths {
		if !alive(h) {
			continue
		}
		clients = append(clients, h.GetReport().GetUntrustedClients()...)
		if len(h.GetReport().GetInitialNetworks()) > 0 {
			withFlag = append(withFlag, h.GetReport())
		}
	}
	if len(clients)+len(withFlag) == 0 {
		return
	}
	set := state.NewNetworkSet(trusted)
	for _, c := range distinctClients(clients, set) {
		o.addUntrustedClient(st, c)
	}
	for _, r := range withFlag {
		if unused := slices.DeleteFunc(slices.Clone(r.GetInitialNetworks()), set.Covers); len(unused) > 0 {
			next := []Step{{When: "remove the flag, or trust its networks", Command: state.TrustCommand(unused...)}}
			o.nodeWarning(alarmUntrusted, r.GetNode(), next, "%s has --trusted-networks %s, which the cluster does not trust: the flag applies only to a new or upgraded cluster",
				r.GetNode(), strings.Join(unused, ","))
		}
	}
}

// distinctClients returns the first clients that are still refused, senders first.
func distinctClients(all []*clusterpb.UntrustedClient, trusted state.NetworkSet) (clients []*clusterpb.UntrustedClient) {
	seen := map[[2]string]bool{}
	for _, writes := range []bool{true, false} {
		for _, c := range all {
			key := [2]string{c.GetAddress(), c.GetHost()}
			if c.GetWrites() == writes && !seen[key] && (c.GetHost() != "" || !trusted.Covers(c.GetAddress())) {
				seen[key] = true
				clients = append(clients, c)
			}
		}
	}
	return clients[:min(len(clients), maxUntrustedWarnings)]
}

func (o *Status) addUntrustedClient(st *state.State, c *clusterpb.UntrustedClient) {
	requests := "requests"
	if c.GetWrites() {
		requests = "writes"
	}
	address := c.GetAddress()
	switch {
	case c.GetHost() != "":
		o.warn(alarmUntrusted, nil, "%s from %s are refused, because the host name %q could belong to a foreign web page: use localhost or an IP address, or send a token",
			requests, address, c.GetHost())
	case st.Supports(state.SafeDefaults):
		command := state.TrustCommand(address)
		o.warn(alarmUntrusted, []Step{{When: "if the address is yours, and so is the network in between", Command: command}},
			"%s from %s are refused, because it is not in trusted_networks: give the client TLS and a token, or run `%s`", requests, address, command)
	default:
		o.warn(alarmUntrusted, nil, "%s from %s will be refused at cluster version %d: give the client TLS and a token, or start a node with MUSTER_TRUSTED_NETWORKS=%[2]s",
			requests, address, state.SafeDefaults)
	}
}
