package admin

import (
	"net/http"

	"github.com/muster-metrics/muster/api/clusterstatus"
	"github.com/muster-metrics/muster/cluster/state"
)

// Slots lists the nodes that hold each slot of a ring.
type Slots struct {
	Name  string       `json:"name"`
	Slots []slotObject `json:"slots"`
	// Moving counts the slots that are still moving, Short the slots with fewer replicas than the
	// replication factor, and BelowQuorum the slots whose writes fail with 503.
	Moving      int `json:"moving"`
	Short       int `json:"short"`
	BelowQuorum int `json:"below_quorum"`
	// OpenEpochs counts previous slot placements that some node may still be using for writes.
	// WaitingFor lists the nodes that have yet to confirm that they stopped using them. Until then,
	// those slots cannot move again, but writes continue.
	OpenEpochs int      `json:"open_epochs"`
	WaitingFor []string `json:"waiting_for"`
	// Move is the progress of the ring's slot move; omitted if there is none.
	Move *clusterstatus.Move `json:"move,omitempty"`
}

type slotObject struct {
	Slot     int      `json:"slot"`
	Replicas []string `json:"replicas"`
	Quorum   int      `json:"quorum"`
	Changed  uint64   `json:"changed"`
	// OpenEpochs counts this slot's previous epochs that some node may still use for writes. The
	// slot cannot move again while there are any.
	OpenEpochs int `json:"open_epochs,omitempty"`
}

func (a *ringAPI) slots(req *http.Request, st *state.State) (object, error) {
	r, err := findRing(st, req.PathValue("name"))
	if err != nil {
		return object{}, err
	}
	healths := a.node.Health()
	o := Slots{
		Name: r.Spec.GetName(), Slots: make([]slotObject, r.Table.Slots()),
		Short: r.Short(), BelowQuorum: r.BelowQuorum(), OpenEpochs: len(r.Table.Open()), WaitingFor: clusterstatus.WaitingFor(st, r.Table.Open(), healths),
	}
	open := make([]int, len(o.Slots))
	for _, e := range r.Table.Open() {
		open[e.Slot]++
	}
	o.Move, o.Moving = clusterstatus.MoveOf(st, r, a.plans.forRequest(req), healths)
	for i := range o.Slots {
		s := r.Table.Slot(i)
		names := make([]string, 0, s.Replicas.Len())
		for k := range s.Replicas.Len() {
			names = append(names, st.Store(s.Replicas.At(k)).GetNode())
		}
		o.Slots[i] = slotObject{i, names, s.Quorum, s.Changed, open[i]}
	}
	return object{o, r.Spec.GetVersion()}, nil
}
