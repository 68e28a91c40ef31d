package roster

import (
	"errors"
	"maps"
	"sync"
	"time"

	"github.com/muster-metrics/muster/cluster/door"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// otherClusters records the addresses at which the latest greeting reached another cluster.
type otherClusters struct {
	mu        sync.Mutex
	byAddress map[string]otherCluster
}

type otherCluster struct {
	id   string
	seen time.Time
}

// recordOtherCluster records whether the error from dialing an address names another cluster.
func (m *Members) recordOtherCluster(address string, dialErr error) {
	m.others.mu.Lock()
	defer m.others.mu.Unlock()
	var other *door.OtherClusterError
	if !errors.As(dialErr, &other) {
		delete(m.others.byAddress, address)
		return
	}
	if m.others.byAddress == nil {
		m.others.byAddress = map[string]otherCluster{}
	}
	m.others.byAddress[address] = otherCluster{id: other.Cluster, seen: time.Now()}
}

// TakenAddresses returns the members at whose addresses another cluster has responded since their
// last contact.
func (m *Members) TakenAddresses() (taken []*clusterpb.TakenAddress) {
	m.others.mu.Lock()
	others := maps.Clone(m.others.byAddress)
	m.others.mu.Unlock()
	if len(others) == 0 {
		return nil
	}
	for _, name := range m.Names() {
		address, _ := m.AddressOf(name)
		if other := others[address]; other.seen.After(m.Sightings.Last(name)) {
			taken = append(taken, &clusterpb.TakenAddress{Member: name, Address: address, Cluster: other.id})
		}
	}
	return taken
}
