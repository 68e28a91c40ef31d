package testbed

import (
	"context"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/scripts/robust/load"
)

// Slot is one entry of a ring's slot table, with the names of its replicas.
type Slot struct {
	Replicas   []string
	Quorum     int
	Changed    uint64
	OpenEpochs int `json:"open_epochs"`
}

// Table is a ring's slot table as returned by the admin API.
type Table struct {
	Slots      []Slot
	Moving     int
	OpenEpochs int      `json:"open_epochs"`
	WaitingFor []string `json:"waiting_for"`
}

// TableOf returns a node's local view of the slot table of the ring `default`.
func TableOf(ctx context.Context, n *fleet.Node) (t Table, err error) {
	_, err = n.AdminGet(ctx, "/api/v1/rings/default/slots?consistency=local", &t)
	return t, err
}

// SlotsOf returns the slot of each series in a template, for a tenant with the given number of
// shards; 0 means all slots.
func (t Table) SlotsOf(of *load.Template, count int) ([]int, error) {
	hashes, err := of.Hashes()
	slots := make([]int, 0, len(hashes))
	shards := ring.ShardsOf(of.Tenant, count, len(t.Slots))
	for _, h := range hashes {
		slots = append(slots, shards.First+ring.KeyOf(ring.TenantHash(of.Tenant), h).Slot(shards.Count))
	}
	return slots, err
}
