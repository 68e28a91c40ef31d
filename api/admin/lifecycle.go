package admin

import (
	"context"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/muster-metrics/muster/cluster/entry"
	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// maxJoinTokens limits how many join tokens are created with a new cluster.
const maxJoinTokens = 100

// CreatedCluster is the response to a cluster init request.
type CreatedCluster struct {
	Cluster    string   `json:"cluster"`
	ID         string   `json:"id"`
	Node       string   `json:"node"`
	JoinTokens []string `json:"join_tokens"`
	DryRun     bool     `json:"dry_run,omitempty"`
}

// init creates a cluster with this node as its first member.
func (a *lifecycleAPI) init(w http.ResponseWriter, r *http.Request, dry bool) (any, error) {
	parse := newClusterRequest
	if r.Header.Get("Content-Type") == snapshotType {
		parse = snapshotClusterRequest
	}
	req, err := parse(w, r)
	if err != nil {
		return nil, err
	}
	c := callerOf(r)
	req.Actor, req.Source = c.actor, c.source
	ctx, cancel := context.WithTimeout(r.Context(), a.cfg.ChangeTimeout)
	defer cancel()
	var res *entry.InitResult
	if dry {
		res, err = a.node.CheckInit(req)
	} else {
		res, err = a.node.Init(ctx, req)
	}
	if err != nil {
		return nil, err
	}
	return CreatedCluster{res.Name, res.ID, res.Node, append([]string{}, res.JoinTokens...), dry}, nil
}

// newClusterRequest parses the definition of a new cluster. Omitted fields get their defaults.
func newClusterRequest(_ http.ResponseWriter, r *http.Request) (entry.InitRequest, error) {
	var o struct {
		Name              string  `json:"name"`
		ReplicationFactor *uint32 `json:"replication_factor"`
		Slots             uint32  `json:"slots"`
		TenantAuth        *string `json:"tenant_auth"`
		TenantLabel       string  `json:"tenant_label"`
		ReplicaLabel      string  `json:"replica_label"`
		// Trusted is added to loopback in the setting trusted_networks.
		Trusted []string `json:"trusted_networks"`
		// JoinTokens is the number of join tokens to create. 0 means the replication factor minus
		// one, but at least 2.
		JoinTokens int `json:"join_tokens"`
	}
	if err := decode(r, &o); err != nil {
		return entry.InitRequest{}, err
	}
	if o.JoinTokens < 0 || o.JoinTokens > maxJoinTokens {
		return entry.InitRequest{}, bad("join_tokens", "join_tokens %d: want 0 to %d", o.JoinTokens, maxJoinTokens)
	}
	var rf uint32 // 0 selects the default replication factor
	override(&rf, o.ReplicationFactor)
	if o.ReplicationFactor != nil && rf == 0 {
		return entry.InitRequest{}, bad("replication_factor", "replication factor 0: want at least 1")
	}
	settings := state.DefaultSettings()
	if o.TenantAuth != nil {
		auth, err := parseTenantAuth(*o.TenantAuth)
		if err != nil {
			return entry.InitRequest{}, err
		}
		settings.TenantAuth = auth
		if auth == clusterpb.TenantAuth_AUTH_CERTIFICATE {
			settings.TenantCertificateField = "commonName" // certificate authentication needs a subject field that names the tenant; PUT /settings can change it
		}
	}
	if o.TenantLabel != "" {
		settings.TenantLabel = o.TenantLabel
	}
	if o.ReplicaLabel != "" {
		settings.ReplicaLabel = o.ReplicaLabel
	}
	trusted, err := parseNetworks(o.Trusted)
	return entry.InitRequest{
		Name: o.Name, ReplicationFactor: rf, Slots: o.Slots, Settings: settings, JoinTokens: o.JoinTokens,
		Networks: trusted, TrustPrivate: settings.GetTenantAuth() == clusterpb.TenantAuth_AUTH_HEADER,
	}, err
}

// snapshotClusterRequest parses a request to recreate a cluster from the snapshot archive in the
// body. The other parameters are the number of join tokens, and further trusted networks.
func snapshotClusterRequest(w http.ResponseWriter, r *http.Request) (entry.InitRequest, error) {
	tokens := 0
	if v := r.URL.Query().Get("join_tokens"); v != "" {
		var err error
		if tokens, err = strconv.Atoi(v); err != nil || tokens < 0 || tokens > maxJoinTokens {
			return entry.InitRequest{}, bad("join_tokens", "join_tokens %q: want 0 to %d", shorten(v), maxJoinTokens)
		}
	}
	trusted, err := parseNetworks(r.URL.Query()["trusted_networks"])
	if err != nil {
		return entry.InitRequest{}, err
	}
	archive, err := readArchive(w, r)
	return entry.InitRequest{FromSnapshot: archive, JoinTokens: tokens, Networks: trusted}, err
}

// join adds this node to a cluster and responds once the node is active.
func (a *lifecycleAPI) join(_ http.ResponseWriter, r *http.Request, dry bool) (any, error) {
	var o struct {
		Token   string `json:"token"`
		Address string `json:"address"`
		Replace bool   `json:"replace"`
		Weight  uint32 `json:"weight"`
		// ResetControlState discards this node's copy of the control state but keeps its samples.
		ResetControlState bool `json:"reset_control_state"`
	}
	if err := decode(r, &o); err != nil {
		return nil, err
	}
	switch {
	case o.Token == "":
		return nil, bad("token", "token is required; `muster token create --role node` on a member creates a join token")
	case o.Address == "":
		return nil, bad("address", "address is required: the host:port of a member's --peer.address")
	}
	ctx, cancel := context.WithTimeout(r.Context(), a.cfg.JoinTimeout)
	defer cancel()
	join := a.node.Join
	if dry {
		join = a.node.CheckJoin
	}
	if err := join(ctx, entry.JoinRequest{Token: o.Token, Address: o.Address, Replace: o.Replace, Weight: o.Weight, ResetControlState: o.ResetControlState}); err != nil {
		return nil, err
	}
	var losses []Loss
	if o.Replace && !dry {
		a.awaitApplied(ctx) // wait for fresh health reports, which list the time ranges in which members are missing samples
		losses = namedLosses(a.coverage())
	}
	st := a.node.State()
	return struct {
		Cluster string `json:"cluster"`
		ID      string `json:"id"`
		Node    string `json:"node"`
		DryRun  bool   `json:"dry_run,omitempty"`
		Losses  []Loss `json:"losses,omitempty"`
	}{st.Cluster().GetName(), st.Cluster().GetId(), a.cfg.Name, dry, losses}, nil
}

// transferLeadership transfers leadership to the named voter, or to a voter chosen by the leader. A
// follower forwards the request to the leader at most once.
func (a *lifecycleAPI) transferLeadership(_ http.ResponseWriter, r *http.Request, dry bool) (any, error) {
	var o struct {
		Node string `json:"node"`
	}
	if err := decode(r, &o); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(r.Context(), a.cfg.ChangeTimeout)
	defer cancel()
	leader, err := a.node.HandLeadership(ctx, o.Node, dry)
	if err != nil {
		return nil, err
	}
	out := a.awaitApplied(r.Context())
	out.DryRun = dry
	return struct {
		Outcome
		Leader string `json:"leader"`
	}{out, leader}, nil
}

// awaitApplied waits a few seconds for the live nodes to apply this node's revision, and reports
// which nodes did.
func (a *lifecycleAPI) awaitApplied(ctx context.Context) (o Outcome) {
	revision := a.node.State().Revision()
	pollReports(ctx, a.node, func() bool {
		o = Outcome{Revision: revision, Applied: []string{}, Pending: []string{}}
		done := true
		for _, h := range a.node.Health() {
			name := h.GetReport().GetNode()
			if name == a.cfg.Name || h.GetReport().GetApplied() >= revision {
				o.Applied = append(o.Applied, name)
				continue
			}
			o.Pending = append(o.Pending, name)
			done = done && !health.HeardWithin(h, health.ContactTimeout(h))
		}
		slices.Sort(o.Applied)
		slices.Sort(o.Pending)
		return done
	})
	return o
}

// pollReports waits for new health reports by polling the done callback until it returns true or a
// timeout expires. The timeout scales with Timing.Fresh and is five seconds in production.
func pollReports(ctx context.Context, node Node, done func() bool) {
	fresh := health.RecentContact(node.Health()...)
	ctx, cancel := context.WithTimeout(ctx, fresh*5/3)
	defer cancel()
	for !done() {
		select {
		case <-time.After(fresh / 30):
		case <-ctx.Done():
			return
		}
	}
}
