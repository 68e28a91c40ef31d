package trust

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/netip"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/muster-metrics/muster/cluster/fanout"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cluster/timing"
	"github.com/muster-metrics/muster/tsdb/durable"
)

const (
	// upgradeAge is how long before the raise to cluster version 11 a request still counts.
	upgradeAge = time.Hour
	// useResolution is the precision of the time of an address's last use.
	useResolution = time.Minute
	// saveInterval is the minimum time between two writes of the file.
	saveInterval = time.Second
)

// plainTokens holds the public addresses that have used a valid token without TLS, with the time of the last use.
type plainTokens struct {
	mu      sync.Mutex
	used    map[netip.Addr]time.Time
	changed timing.Notifier
}

// NoteToken records that a client has used a valid token.
func (g *Guard) NoteToken(c Client) {
	if g == nil || c.TLS {
		return
	}
	if p := g.currentPolicy(); p.enforced || p.networks.Contains(c.Address) || !c.Address.IsValid() {
		return
	}
	g.plain.mu.Lock()
	defer g.plain.mu.Unlock()
	last, known := g.plain.used[c.Address]
	if time.Since(last) < useResolution || (!known && len(g.plain.used) >= state.MaxTrustedNetworks) {
		return
	}
	g.plain.used[c.Address] = time.Now()
	g.plain.changed.Notify()
}

func (p *plainTokens) has(address netip.Addr) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return time.Since(p.used[address]) <= upgradeAge+useResolution
}

// recent forgets the addresses that have not been used for upgradeAge, and returns a copy of the others.
func (p *plainTokens) recent() map[netip.Addr]time.Time {
	p.mu.Lock()
	defer p.mu.Unlock()
	maps.DeleteFunc(p.used, func(_ netip.Addr, last time.Time) bool { return time.Since(last) > upgradeAge+useResolution })
	return maps.Clone(p.used)
}

// loadPlainTokens reads the addresses that the node had recorded before its restart.
func (g *Guard) loadPlainTokens() {
	if err := durable.ReadJSON(g.cfg.File, &g.plain.used); err != nil && !errors.Is(err, fs.ErrNotExist) {
		g.cfg.Log.Warn("cannot read the addresses that have used a token without TLS", "err", err)
	}
	if g.plain.used == nil {
		g.plain.used = map[netip.Addr]time.Time{}
	}
}

// Run saves the addresses for the raise to cluster version 11 whenever they change, until ctx ends. It removes the file
// at the first stop after the raise.
func (g *Guard) Run(ctx context.Context) error {
	for ctx.Err() == nil {
		select {
		case <-g.plain.changed:
		case <-ctx.Done():
		}
		if err := g.savePlainTokens(); err != nil {
			g.cfg.Log.Warn("cannot save the addresses that have used a token without TLS", "err", err)
		}
		select {
		case <-time.After(saveInterval):
		case <-ctx.Done():
		}
	}
	if len(g.plain.changed) > 0 {
		return g.savePlainTokens()
	}
	return nil
}

func (g *Guard) savePlainTokens() error {
	used := g.plain.recent()
	if len(used) > 0 && !g.cfg.State().Supports(state.SafeDefaults) {
		return durable.WriteJSON(g.cfg.File, used)
	}
	if err := os.Remove(g.cfg.File); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// ownUpgradeNetworks returns this node's --trusted-networks, and the other addresses that have used a token without TLS.
func (g *Guard) ownUpgradeNetworks() []string {
	networks := slices.Clone(g.cfg.Initial)
	initial := state.NewNetworkSet(networks)
	for _, address := range slices.SortedFunc(maps.Keys(g.plain.recent()), netip.Addr.Compare) {
		if !initial.Contains(address) {
			networks = append(networks, netip.PrefixFrom(address, address.BitLen()).String())
		}
	}
	return networks
}

// UpgradeNetworks registers a handler for the other members. The returned function collects, from all members, the
// networks that the raise to cluster version 11 trusts in addition to the private ranges.
func (g *Guard) UpgradeNetworks(members *fanout.Group) func(context.Context) ([]string, error) {
	call := fanout.Handle(members, "upgrade-networks", func(context.Context, struct{}) ([]string, error) {
		return g.ownUpgradeNetworks(), nil
	})
	return func(ctx context.Context) ([]string, error) {
		responses, missing := call.DoAll(ctx, struct{}{})
		if len(missing) > 0 {
			return nil, fmt.Errorf("no response from %s", state.ShortList(missing))
		}
		var networks []string
		for _, r := range responses {
			networks = state.JoinNetworks(networks, r.Body)
		}
		if len(networks)+len(state.PrivateNetworks()) > state.MaxTrustedNetworks {
			return nil, fmt.Errorf("%d addresses use tokens without TLS, too many for trusted_networks: restart the nodes with their networks in --trusted-networks", len(networks))
		}
		return networks, nil
	}
}
