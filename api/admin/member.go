package admin

import (
	"encoding/hex"
	"net/http"

	"github.com/muster-metrics/muster/api/clusterstatus"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

// Member is a member as recorded in the control state. NodeStatus describes its health.
type Member struct {
	Name         string `json:"name"`
	Incarnation  uint64 `json:"incarnation"`
	Address      string `json:"address"`
	HTTPAddress  string `json:"http_address,omitempty"`
	WriteAddress string `json:"write_address,omitempty"`
	StoreAddress string `json:"store_address,omitempty"`
	Zone         string `json:"zone"`
	State        string `json:"state"`
	Weight       uint32 `json:"weight"`
	Store        string `json:"store"` // hex ID of the member's data directory
	Version      uint64 `json:"version"`
	provenance

	// RemoteWriteURL has the scheme and a host that the member's TLS configuration requires.
	RemoteWriteURL string `json:"remote_write_url,omitempty"`
	// TLSServerName is a name in every member's certificate. It is set if that URL has a certificate from the cluster's CA.
	TLSServerName string         `json:"tls_server_name,omitempty"`
	Drain         *drainObject   `json:"drain,omitempty"`
	Removal       *removalObject `json:"removal,omitempty"`
}

func memberOf(st *state.State, m *clusterpb.Member) object {
	return object{Member{
		Name: m.GetName(), Incarnation: m.GetIncarnation(), Address: m.GetAddress(), HTTPAddress: m.GetHttpAddress(),
		WriteAddress: m.GetWriteAddress(), StoreAddress: m.GetStoreAddress(), Zone: m.GetZone(),
		State: clusterstatus.MemberState(m.GetState()), Weight: m.GetWeight(),
		Store: hex.EncodeToString(st.Store(ring.Store(m.GetStore())).GetId()), Version: m.GetVersion(),
		provenance: provenanceOf(m),
	}, m.GetVersion()}
}

func (a *clusterAPI) members(_ *http.Request, st *state.State) (object, error) {
	healths := a.node.Health()
	return listOf("members", st.Members(), func(m *clusterpb.Member) object { return memberWithDeparture(st, m, healths) })
}

func (a *clusterAPI) member(r *http.Request, st *state.State) (object, error) {
	o, err := showMember(r.PathValue("name"))(st)
	if err != nil {
		return o, err
	}
	return memberWithDeparture(st, st.Member(r.PathValue("name")), a.node.Health()), nil
}

func showMember(name string) func(*state.State) (object, error) {
	return func(st *state.State) (object, error) {
		m := st.Member(name)
		if m == nil {
			return object{}, notFound("%q is not a member", name)
		}
		return memberOf(st, m), nil
	}
}

// putMember changes a member's weight and zone. Omitted fields are unchanged. It cannot create a
// member: nodes become members only by joining.
func (a *clusterAPI) putMember(r *http.Request) (change, error) {
	name := r.PathValue("name")
	var o struct {
		Weight *uint32 `json:"weight"`
		Zone   *string `json:"zone"`
	}
	if err := decode(r, &o); err != nil {
		return change{}, err
	}
	return change{
		command: &clusterpb.Command{Change: &clusterpb.Command_UpdateMember{UpdateMember: &clusterpb.UpdateMember{
			Name: name, Weight: o.Weight, Zone: o.Zone,
		}}},
		current: showMember(name),
	}, nil
}
