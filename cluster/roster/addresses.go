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

// addressBook stores the members' last known addresses in raft/peers.json. A node needs it when it
// has joined but has no state yet, or when it starts after addresses have changed. It contains no
// secrets, and newly committed addresses take precedence.
type addressBook struct {
	path string

	mu   sync.Mutex
	list []peerAddress // sorted by name
	// announced is true once this process has given its own address a new timestamp for
	// reporting to peers.
	announced bool
}

type peerAddress struct {
	Name    string `json:"name"`
	Address string `json:"address"`
	// Incarnation distinguishes successive members with the same name. It is 0 if an older release
	// wrote the file.
	Incarnation uint64 `json:"incarnation,omitempty"`
	// Recorded is the member's committed address at the time when Address was learned. When a
	// different address is committed, it replaces Address.
	Recorded string `json:"recorded"`
	// Stamp is a timestamp that orders the addresses that the node has reported for itself. It is 0
	// if the node has reported none.
	Stamp int64 `json:"stamp,omitempty"`
}

// open reads the file. A missing or corrupt file yields an empty list, which the state or the next
// join fills again.
func (b *addressBook) open(path string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.path = path
	if durable.ReadJSON(path, &b.list) != nil {
		b.list = nil
	}
}

// Of returns the entry for a node.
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

// Follow updates the address list to contain exactly the given members. An address that a node
// reported for itself is kept until a different address is committed for the node.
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
	return b.save(list)
}

// Learn records the addresses that nodes have reported for themselves, whether received directly or
// relayed by peers. The address with the later timestamp wins. Addresses of this node and of
// unknown nodes are ignored.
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
	return b.save(list)
}

// Announce returns the timestamp that this node sends with its address, so that peers keep the
// latest one. The timestamp increases when the address changes and at every start, because another
// process may have acted as the node meanwhile.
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
	return list[i].Stamp, b.save(list)
}

// Announcements returns all addresses that nodes have reported for themselves, for relaying to
// peers.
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

// save replaces the list and saves it if it has changed.
func (b *addressBook) save(list []peerAddress) error {
	if slices.Equal(list, b.list) {
		return nil
	}
	b.list = list
	if err := durable.WriteJSON(b.path, list); err != nil {
		return fmt.Errorf("save member addresses: %w", err)
	}
	return nil
}

// Forget clears the list and deletes its file.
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
