package state

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// MaxTrustedNetworks limits the setting trusted_networks. An upgrade may add the address of every public sender.
const MaxTrustedNetworks = 50_000

// LoopbackNetworks returns the networks that a new cluster trusts.
func LoopbackNetworks() []string { return []string{"127.0.0.0/8", "::1/128"} }

// PrivateNetworks returns the loopback, private, shared (RFC 6598) and link-local ranges.
func PrivateNetworks() []string {
	return append(LoopbackNetworks(), "10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "100.64.0.0/10", "169.254.0.0/16", "fc00::/7", "fe80::/10")
}

// ParseNetworks converts addresses, networks and the words loopback, private and none to the stored form of
// trusted_networks. The result is never nil.
func ParseNetworks(texts []string) ([]string, error) {
	var all []string
	for _, text := range texts {
		switch text {
		case "loopback":
			all = append(all, LoopbackNetworks()...)
		case "private":
			all = append(all, PrivateNetworks()...)
		case "none":
			if len(texts) > 1 {
				return nil, fmt.Errorf("%q cannot be combined with other networks", text)
			}
		default:
			network, err := parseNetwork(text)
			if err != nil {
				return nil, err
			}
			all = append(all, network.String())
		}
	}
	return JoinNetworks(all), nil
}

func parseNetwork(text string) (netip.Prefix, error) {
	if address, err := netip.ParseAddr(text); err == nil && address.Zone() == "" {
		address = address.Unmap()
		return netip.PrefixFrom(address, address.BitLen()), nil
	}
	network, err := netip.ParsePrefix(text)
	if err != nil || network.Addr().Is4In6() {
		return network, fmt.Errorf("invalid network %s: want an address without a port, a network such as 10.0.0.0/24, loopback, private or none", Quote(text))
	}
	if network != network.Masked() {
		return network, fmt.Errorf("ambiguous network %s: want %s for the address, or %s for its network", text, network.Addr(), network.Masked())
	}
	return network, nil
}

// JoinNetworks concatenates lists of networks, without repetitions. The result is never nil.
func JoinNetworks(lists ...[]string) []string {
	joined := []string{}
	seen := map[string]bool{}
	for _, network := range slices.Concat(lists...) {
		if !seen[network] {
			seen[network] = true
			joined = append(joined, network)
		}
	}
	return joined
}

// TrustedNetworksOf returns the setting trusted_networks. It applies from the cluster version of SafeDefaults on.
func TrustedNetworksOf(s *clusterpb.Settings) []string {
	if s.GetTrustedNetworks() == nil {
		return LoopbackNetworks()
	}
	return s.GetTrustedNetworks().GetNetworks()
}

func checkNetworks(networks []string) *clusterpb.Refusal {
	const field = "trusted_networks"
	if len(networks) > MaxTrustedNetworks {
		return Invalid(field, "%s has %d entries: want at most %d", field, len(networks), MaxTrustedNetworks)
	}
	for _, text := range networks {
		if network, err := netip.ParsePrefix(text); err != nil || network != network.Masked() {
			return Invalid(field, "%s %s: want a network such as 10.0.0.0/24", field, Quote(text))
		}
	}
	return nil
}

// A NetworkSet looks up addresses in a list of networks. The zero value is empty.
type NetworkSet struct {
	networks map[netip.Prefix]bool
	lengths  []int // the distinct prefix lengths
}

// NewNetworkSet returns the set of the valid networks in the lists.
func NewNetworkSet(lists ...[]string) NetworkSet {
	set := NetworkSet{networks: map[netip.Prefix]bool{}}
	for _, text := range slices.Concat(lists...) {
		network, err := netip.ParsePrefix(text)
		if err != nil {
			continue
		}
		set.networks[network] = true
		if !slices.Contains(set.lengths, network.Bits()) {
			set.lengths = append(set.lengths, network.Bits())
		}
	}
	return set
}

// Contains reports whether a network of the set contains the address.
func (s NetworkSet) Contains(address netip.Addr) bool {
	return s.covers(netip.PrefixFrom(address, address.BitLen()))
}

// Has reports whether the network in the text is itself an entry of the set.
func (s NetworkSet) Has(text string) bool {
	network, err := parseNetwork(text)
	return err == nil && s.networks[network]
}

// Covers reports whether a network of the set contains the whole network in the text.
func (s NetworkSet) Covers(text string) bool {
	network, err := parseNetwork(text)
	return err == nil && s.covers(network)
}

func (s NetworkSet) covers(network netip.Prefix) bool {
	return slices.ContainsFunc(s.lengths, func(bits int) bool {
		wider, err := network.Addr().Prefix(bits)
		return err == nil && bits <= network.Bits() && s.networks[wider]
	})
}

// OnlyLoopback reports whether the networks contain no address of another machine.
func OnlyLoopback(networks []string) bool {
	loopback := NewNetworkSet(LoopbackNetworks())
	return !slices.ContainsFunc(networks, func(network string) bool { return !loopback.Covers(network) })
}

// SetSafeDefaults gives settings the trusted networks, and fsync as the default durability unless they have a default.
// The built-in durability stays write, because Apply must give the same result for the commands of older releases.
func SetSafeDefaults(s *clusterpb.Settings, trusted []string) {
	s.TrustedNetworks = &clusterpb.Networks{Networks: trusted}
	s.TenantDefaults = cmp.Or(s.GetTenantDefaults(), &clusterpb.TenantSpec{})
	s.TenantDefaults.Durability = cmp.Or(s.GetTenantDefaults().Durability, new(DurabilityFsync))
}

// keepSafeSettings copies trusted_networks and the default durability to new settings that omit them.
func keepSafeSettings(old, next *clusterpb.Settings) {
	next.TrustedNetworks = cmp.Or(next.GetTrustedNetworks(), old.GetTrustedNetworks())
	if was := old.GetTenantDefaults().GetDurability(); was != "" && next.GetTenantDefaults().GetDurability() == "" {
		next.TenantDefaults = cmp.Or(next.GetTenantDefaults(), &clusterpb.TenantSpec{})
		next.TenantDefaults.Durability = &was
	}
}

// upgradeSettings changes the settings of a cluster that reaches the cluster version of SafeDefaults. It trusts the
// private ranges and the given networks.
func upgradeSettings(e *edit, networks []string) *clusterpb.Refusal {
	old := e.next.settings
	next := copyOf(old)
	SetSafeDefaults(next, JoinNetworks(PrivateNetworks(), networks))
	if r := checkNetworks(next.GetTrustedNetworks().GetNetworks()); r != nil {
		return r
	}
	next.Version = e.rev
	next.ChangedMs = e.timeMs
	next.ChangedBy = e.requester()
	e.addFieldChanges("settings", "", settingsEventFields(old), settingsEventFields(next))
	e.next.settings = next
	subtractHash(e, kindSettings, old)
	addHash(e, kindSettings, next)
	applyDefaultDurability(e)
	return nil
}

// TrustCommand returns the command that adds networks to the setting trusted_networks.
func TrustCommand(networks ...string) string {
	return "muster settings set trusted_networks+=" + strings.Join(networks, ",")
}
