package bootstrap

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/muster-metrics/muster/cluster/door"
	"github.com/muster-metrics/muster/cluster/pki"
	"github.com/muster-metrics/muster/cluster/state"
)

// Initiator decides whether a node started with --init, and without a cluster secret, should create
// a cluster. Such nodes publish their names and address lists in self-signed certificates. Among
// nodes that can find each other, the first by name creates the cluster. If this node finds a peer
// whose lists do not lead back to it, that peer will not wait for this node, so this node waits.
type Initiator struct {
	Name    string
	Address func() string // address of this node's member port
	// List holds the peer addresses from --join, as returned by SplitList.
	List []string
	// Ask returns the identity of the node at an address, like door.IdentityAt.
	Ask func(ctx context.Context, address string) (door.Identity, *x509.Certificate, error)

	key string // hash of the key in this process's self-signed certificate
}

// initMark is the first word of the organizational unit in an Initiator's certificate. The node's
// name and address list follow, separated by spaces.
const initMark = "--init"

// Proof returns the self-signed certificate that this node presents until it belongs to a cluster.
func (i *Initiator) Proof() (tls.Certificate, error) {
	key, err := pki.NewKey()
	if err != nil {
		return tls.Certificate{}, err
	}
	i.key = string(key.Hash())
	return key.SelfSigned(i.Name, time.Now(), strings.Join(append([]string{initMark, i.Name}, i.List...), " "))
}

// outsider is a node that belongs to no cluster.
type outsider struct {
	name, key string
	list      []string // addresses from the node's --join list
	creates   bool
}

func outsiderOf(shown *x509.Certificate) *outsider {
	if shown == nil {
		return &outsider{}
	}
	o := &outsider{key: string(pki.KeyHash(shown))}
	if words := strings.Fields(strings.Join(shown.Subject.OrganizationalUnit, "")); len(words) > 1 && words[0] == initMark {
		o.name, o.list, o.creates = words[1], words[2:], true
	}
	return o
}

// Found is the result of searching for an existing cluster before creating one (Initiator.Look).
type Found struct {
	// At is the address of a cluster member, or "" if none was found.
	At     string
	Member door.Identity
	// Wait is the reason why this node must not create a cluster yet, or "" if it may.
	Wait string
}

// Look contacts every address in this node's list and in the lists of the nodes that respond.
func (i *Initiator) Look(ctx context.Context) Found {
	self := &outsider{name: i.Name, key: i.key, list: Resolve(ctx, i.List, i.Address()), creates: true}
	found := map[string]*outsider{}
	silent := ""
	todo := slices.Clone(self.list)
	for n := 0; n < len(todo); n++ { // the list grows during the loop, as peers return more addresses
		at := todo[n]
		if at == i.Address() { // do not dial this node's own address, which some networks cannot route back
			found[at] = self
			continue
		}
		id, shown, err := i.Ask(ctx, at)
		if err == nil {
			return Found{At: at, Member: id}
		}
		if !errors.Is(err, door.ErrNoIdentity) {
			silent = cmp.Or(silent, fmt.Sprintf("no response from %s, which may belong to a cluster: %v", at, err))
			continue
		}
		o := outsiderOf(shown)
		o.list = Resolve(ctx, o.list, at)
		found[at] = o
		for _, next := range o.list {
			if !slices.Contains(todo, next) && len(todo) < maxAddresses {
				todo = append(todo, next)
			}
		}
	}
	return Found{Wait: cmp.Or(silent, waitForFounder(self, found))}
}

// waitForFounder returns the reason to wait for another node to create the cluster, or "" if this
// node should create it.
func waitForFounder(self *outsider, found map[string]*outsider) string {
	first, at := self, ""
	for _, address := range slices.Sorted(maps.Keys(found)) {
		o := found[address]
		switch {
		case !o.creates, o.key == self.key:
		case !isReachableFrom(found, o, self.key, map[string]bool{}):
			return fmt.Sprintf("%s at %s, or a node in its --join list, will create the cluster", state.Quote(o.name), address)
		case o.name == self.name:
			return fmt.Sprintf("the node at %s is also named %s: give one of them another --node-name", address, state.Quote(o.name))
		case o.name < first.name:
			first, at = o, address
		}
	}
	if first == self {
		return ""
	}
	return fmt.Sprintf("%s at %s will create the cluster", state.Quote(first.name), at)
}

// isReachableFrom reports whether the node with the given key is reachable from a node by following address
// lists transitively.
func isReachableFrom(found map[string]*outsider, from *outsider, key string, seen map[string]bool) bool {
	for _, at := range from.list {
		o := found[at]
		if o == nil || seen[at] {
			continue
		}
		seen[at] = true
		if o.key == key || isReachableFrom(found, o, key, seen) {
			return true
		}
	}
	return false
}
