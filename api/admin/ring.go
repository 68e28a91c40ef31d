package admin

import (
	"net/http"
	"slices"
	"strings"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// ringObject is the API representation of a ring's definition.
type ringObject struct {
	Name              string   `json:"name"`
	Tenants           []string `json:"tenants"`
	ReplicationFactor *uint32  `json:"replication_factor"`
	WriteQuorum       string   `json:"write_quorum"`
	Slots             uint32   `json:"slots"`
	Nodes             []string `json:"nodes"`
	Version           uint64   `json:"version"`
	provenance
}

var quorums = map[clusterpb.WriteQuorum]string{
	clusterpb.WriteQuorum_MAJORITY: "majority",
	clusterpb.WriteQuorum_ONE:      "one",
	clusterpb.WriteQuorum_ALL:      "all",
}

func ringOf(r *state.Ring) object {
	rf := r.Spec.GetReplicationFactor()
	return object{ringObject{
		Name: r.Spec.GetName(), Tenants: append([]string{}, r.Spec.GetTenants()...), ReplicationFactor: &rf,
		WriteQuorum: quorums[r.Spec.GetWriteQuorum()], Slots: uint32(r.Table.Slots()),
		Nodes: append([]string{}, r.Spec.GetNodes()...), Version: r.Spec.GetVersion(),
		provenance: provenanceOf(r.Spec),
	}, r.Spec.GetVersion()}
}

func (a *ringAPI) rings(_ *http.Request, st *state.State) (object, error) {
	return listOf("rings", st.Rings(), ringOf)
}

func (a *ringAPI) ring(r *http.Request, st *state.State) (object, error) {
	return showRing(r.PathValue("name"))(st)
}

func showRing(name string) func(*state.State) (object, error) {
	return func(st *state.State) (object, error) {
		r, err := findRing(st, name)
		if err != nil {
			return object{}, err
		}
		return ringOf(r), nil
	}
}

func findRing(st *state.State, name string) (*state.Ring, error) {
	r := st.Ring(name)
	if r == nil {
		return nil, notFound("there is no ring %q", name)
	}
	return r, nil
}

// putRing creates or replaces a ring. The slots of a new ring are assigned immediately. Replacing a
// ring moves no slots until it is rebalanced.
func (a *ringAPI) putRing(r *http.Request) (change, error) {
	name := r.PathValue("name")
	var o ringObject
	if err := decode(r, &o); err != nil {
		return change{}, err
	}
	if err := checkSameName("name", o.Name, name); err != nil {
		return change{}, err
	}
	o.Name = name
	if err := checkPatterns(o.Tenants, a.node.State().Ring(name)); err != nil {
		return change{}, err
	}
	put, err := o.put("")
	if err != nil {
		return change{}, err
	}
	return change{
		command: &clusterpb.Command{Change: &clusterpb.Command_PutRing{PutRing: put}},
		current: showRing(name),
	}, nil
}

// checkPatterns rejects new tenant patterns that contain a character that is invalid in tenant IDs,
// such as regular expression syntax.
func checkPatterns(patterns []string, existing *state.Ring) error {
	for _, p := range patterns {
		at := strings.IndexAny(p, "^$(){}|/\"', ")
		if at >= 0 && !strings.ContainsAny(p, `[\`) && (existing == nil || !slices.Contains(existing.Spec.GetTenants(), p)) {
			return bad("tenants", "tenants %q: tenant IDs cannot contain %q; a pattern is a name with * and ?, such as team-*", shorten(p), p[at:at+1])
		}
	}
	return nil
}

// put converts a ring definition into a Raft command. The prefix argument is the ring's
// JSON path in the request body, for error messages.
func (o ringObject) put(prefix string) (*clusterpb.PutRing, error) {
	put := &clusterpb.PutRing{
		Name: o.Name, Tenants: o.Tenants, ReplicationFactor: state.DefaultReplicationFactor, Nodes: o.Nodes, Slots: o.Slots,
	}
	override(&put.ReplicationFactor, o.ReplicationFactor)
	known := o.WriteQuorum == "" // an empty write_quorum means majority
	for quorum, text := range quorums {
		if text == o.WriteQuorum {
			put.WriteQuorum, known = quorum, true
		}
	}
	if !known {
		return nil, bad(prefix+"write_quorum", "write_quorum %q: want one, majority or all", o.WriteQuorum)
	}
	return put, nil
}

func (a *ringAPI) deleteRing(r *http.Request) (change, error) {
	name := r.PathValue("name")
	return change{
		command: &clusterpb.Command{Change: &clusterpb.Command_DeleteRing{DeleteRing: &clusterpb.DeleteRing{Name: name}}},
		current: showRing(name),
	}, nil
}
