package roster

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/tsdb/durable"
)

// addressBook is where the members were last reached, kept in raft/peers.json. A node
// needs it if it has joined and has no state yet, or if it starts after addresses have
// changed. Nothing in it is secret, and the state has precedence.
type addressBook struct {
	path string

	mu   sync.Mutex
	list []peerAddress // by name
	// announced says that this process has a stamp of its own.
	announced bool
}

type peerAddress struct {
	Name    string `json:"name"`
	Address string `json:"address"`
	// Incarnation of the member; 0: an older release wrote the list.
	Incarnation uint64 `json:"incarnation,omitempty"`
	// Recorded is the member's committed address at the time when Address was heard.
	// Once another one is committed, that replaces Address.
	Recorded string `json:"recorded"`
	// Stamp is that of the announcement; 0: nothing was announced.
	Stamp int64 `json:"stamp,omitempty"`
}

// open reads the file. A missing or broken one is an empty list: the state
// or the next join brings another.
func (b *addressBook) open(path string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.path = path
	if durable.ReadJSON(path, &b.list) != nil {
		b.list = nil
	}
}

// Of is what is known of a node.
func (b *addressBook) Of(name string) (peerAddress, bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	i, ok := b.find(name)
	if !ok {
		return peerAddress{}, false
	}
	return b.list[i], true
}

// Names returns the names of all known nodes.
func (b *addressBook) Names() []string {
	b.mu.Lock()
	defer b.mu.Unlock()
	names := make([]string, 0, len(b.list))
	for _, q := range b.list {
		names = append(names, q.Name)
	}
	return names
}

func (b *addressBook) find(name string) (int, bool) {
	return slices.BinarySearchFunc(b.list, name, func(q peerAddress, name string) int { return strings.Compare(q.Name, name) })
}

// Follow makes these members the nodes of the list. An address that a node has
// announced stays until another one is committed for it.
func (b *addressBook) Follow(members []*clusterpb.Member) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	list := make([]peerAddress, 0, len(members))
	for _, m := range members {
		q := peerAddress{Name: m.GetName(), Address: m.GetAddress(), Incarnation: m.GetIncarnation(), Recorded: m.GetAddress()}
		if i, ok := b.find(q.Name); ok {
			q.Stamp = b.list[i].Stamp
			if b.list[i].Recorded == q.Recorded {
				q.Address = b.list[i].Address
			}
		}
		list = append(list, q)
	}
	slices.SortFunc(list, func(a, c peerAddress) int { return strings.Compare(a.Name, c.Name) })
	return b.keep(list)
}

// Learn takes over addresses that nodes have announced, to this node or to others. Of
// two addresses of a node the one announced later wins. What others say of this node
// itself, or of nodes that are not in the list, is ignored.
func (b *addressBook) Learn(self string, announced []*clusterpb.Announcement) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	var list []peerAddress
	for _, a := range announced {
		i, ok := b.find(a.GetNode())
		if !ok || a.GetNode() == self || a.GetStamp() < b.list[i].Stamp || state.CheckAddress("address", a.GetAddress(), true) != nil {
			continue
		}
		if a.GetAddress() == b.list[i].Address && a.GetStamp() == b.list[i].Stamp {
			continue
		}
		if list == nil {
			list = slices.Clone(b.list)
		}
		list[i].Address, list[i].Stamp = a.GetAddress(), a.GetStamp()
	}
	if list == nil {
		return nil
	}
	return b.keep(list)
}

// Announce returns the stamp of this node's address. A new address gets a new stamp, and so does
// each start: another process may have taken the node's place meanwhile.
func (b *addressBook) Announce(self, address string, now time.Time) (int64, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	i, ok := b.find(self)
	if !ok {
		return 0, nil
	}
	if q := b.list[i]; b.announced && q.Stamp != 0 && q.Address == address {
		return q.Stamp, nil
	}
	b.announced = true
	list := slices.Clone(b.list)
	list[i].Address, list[i].Stamp = address, max(list[i].Stamp+1, now.UnixMilli())
	return list[i].Stamp, b.keep(list)
}

// Announcements returns all announced addresses, to pass them on.
func (b *addressBook) Announcements() []*clusterpb.Announcement {
	b.mu.Lock()
	defer b.mu.Unlock()
	var out []*clusterpb.Announcement
	for _, q := range b.list {
		if q.Stamp != 0 {
			out = append(out, &clusterpb.Announcement{Node: q.Name, Address: q.Address, Stamp: q.Stamp})
		}
	}
	return out
}

// keep saves the list if it differs from the current one.
func (b *addressBook) keep(list []peerAddress) error {
	if slices.Equal(list, b.list) {
		return nil
	}
	b.list = list
	if err := durable.WriteJSON(b.path, list); err != nil {
		return fmt.Errorf("save the addresses of the members: %w", err)
	}
	return nil
}

// Forget removes the list.
func (b *addressBook) Forget() error {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.list = nil
	return removeFile(b.path)
}

// removeFile removes a file that may be missing.
func removeFile(path string) error {
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}
