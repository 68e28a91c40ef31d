package trust

import (
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/muster-metrics/muster/api/listener"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cluster/timing"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// maxHostBytes limits the part of a client's Host header that messages repeat.
const maxHostBytes = 100

// Config configures a Guard. Only State is required.
type Config struct {
	State func() *state.State
	// Names are the host names of this node.
	Names []string
	// Initial is the value of --trusted-networks.
	Initial []string
	// File keeps the addresses that the raise to cluster version 11 trusts.
	File string
	Log  *slog.Logger
}

// A Guard checks the addresses of clients. A nil Guard admits every client.
type Guard struct {
	cfg     Config
	policy  atomic.Pointer[policy]
	refused refusedClients
	plain   plainTokens
}

// New returns a Guard.
func New(cfg Config) *Guard {
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	g := &Guard{cfg: cfg}
	g.plain.changed = timing.NewNotifier()
	g.loadPlainTokens()
	return g
}

// A Client describes the origin of one request.
type Client struct {
	Address netip.Addr
	Host    string // the Host header, if any
	TLS     bool
	// Credential is true if the caller will refuse the request unless it has a valid credential.
	Credential bool
	Writes     bool
}

// lacks names the part of TLS and a token that the client does not have.
func (c Client) lacks() string {
	switch {
	case c.TLS:
		return "a token"
	case c.Credential:
		return "TLS"
	default:
		return "TLS and a token"
	}
}

// ClientOf returns the client of an HTTP request, without a credential.
func ClientOf(r *http.Request) Client {
	return Client{Address: AddressOf(r.RemoteAddr), Host: r.Host, TLS: listener.IsTLS(r)}
}

// AddressOf returns the IP address of a connection's remote end. No network contains the result for an invalid text.
func AddressOf(hostPort string) netip.Addr {
	remote, _ := netip.ParseAddrPort(hostPort)
	return remote.Addr().Unmap().WithZone("")
}

// policy is the parsed form of one version of the settings.
type policy struct {
	settings *clusterpb.Settings
	// enforced is false before cluster version 11. The networks are then a prediction.
	enforced     bool
	networks     state.NetworkSet
	onlyLoopback bool
}

func (g *Guard) currentPolicy() *policy {
	st := g.cfg.State()
	if p := g.policy.Load(); p != nil && p.settings == st.Settings() {
		return p
	}
	p := &policy{settings: st.Settings(), enforced: true}
	networks := state.TrustedNetworksOf(p.settings)
	switch {
	case st.Cluster() == nil: // the node may have tenants of a control state that it has discarded
		networks = state.JoinNetworks(networks, g.cfg.Initial)
	case !st.Supports(state.SafeDefaults):
		p.enforced = false
		networks = state.JoinNetworks(state.PrivateNetworks(), g.cfg.Initial)
	}
	p.networks = state.NewNetworkSet(networks)
	p.onlyLoopback = state.OnlyLoopback(networks)
	g.policy.Store(p)
	return p
}

// Allows reports whether Admit would accept the client.
func (g *Guard) Allows(c Client) bool {
	if g == nil {
		return true
	}
	p := g.currentPolicy()
	return !p.enforced || g.check(p, c) == nil
}

// Admit returns the reason for refusing a client, or nil. It records a refused client for the status.
func (g *Guard) Admit(c Client) *Refusal {
	if g == nil {
		return nil
	}
	p := g.currentPolicy()
	refusal := g.check(p, c)
	if refusal == nil || (!p.enforced && c.Credential) { // the raise trusts the address if its token is valid
		return nil
	}
	if g.refused.note(refusal.origin, c.Writes) && p.enforced {
		g.cfg.Log.Warn("untrusted client refused", "from", c.Address, "reason", refusal.Error())
	}
	if !p.enforced {
		return nil
	}
	return refusal
}

func (g *Guard) check(p *policy, c Client) *Refusal {
	switch {
	case c.TLS && c.Credential:
		return nil
	case !p.networks.Contains(c.Address):
		return &Refusal{origin: origin{address: c.Address}, lacks: c.lacks()}
	case p.onlyLoopback && !c.Credential && !g.isOwnHost(c.Host):
		return &Refusal{origin: origin{address: c.Address, host: strings.ToValidUTF8(state.Truncate(c.Host, maxHostBytes), "")}}
	}
	return nil
}

// isOwnHost reports whether a Host header has a name that a foreign web page cannot have.
func (g *Guard) isOwnHost(header string) bool {
	host, _, err := net.SplitHostPort(header)
	if err != nil {
		host = strings.Trim(header, "[]")
	}
	host = strings.ToLower(strings.TrimSuffix(host, "."))
	if host == "" || host == "localhost" || strings.HasSuffix(host, ".localhost") {
		return true
	}
	if _, err := netip.ParseAddr(host); err == nil {
		return true
	}
	return slices.ContainsFunc(g.cfg.Names, func(name string) bool { return strings.EqualFold(name, host) })
}

// A Refusal is the reason why a client is not admitted. Its text does not reveal the trusted networks.
type Refusal struct {
	origin
	lacks string
}

// origin identifies a refused client.
type origin struct {
	address netip.Addr
	host    string // set if the address is trusted, but the Host header is foreign
}

func (r *Refusal) Error() string {
	if r.host != "" {
		return fmt.Sprintf("the host name %q could belong to a foreign web page: use localhost or an IP address, or send a token", r.host)
	}
	return fmt.Sprintf("%s is not in trusted_networks: use %s, or trust the address with `%s`", r.address, r.lacks, state.TrustCommand(r.address.String()))
}
