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

// maxJoinTokens bounds how many join tokens an init makes.
const maxJoinTokens = 100

// CreatedCluster is the answer to an init.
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

// newClusterRequest reads the definition of a new cluster. Fields that are left out
// get their defaults.
func newClusterRequest(_ http.ResponseWriter, r *http.Request) (entry.InitRequest, error) {
	var o struct {
		Name              string  `json:"name"`
		ReplicationFactor *uint32 `json:"replication_factor"`
		Slots             uint32  `json:"slots"`
		TenantAuth        *string `json:"tenant_auth"`
		TenantLabel       string  `json:"tenant_label"`
		ReplicaLabel      string  `json:"replica_label"`
		// JoinTokens is how many are made. 0 means one less than the replication
		// factor, but at least 2.
		JoinTokens int `json:"join_tokens"`
	}
	if err := decode(r, &o); err != nil {
		return entry.InitRequest{}, err
	}
	if o.JoinTokens < 0 || o.JoinTokens > maxJoinTokens {
		return entry.InitRequest{}, bad("join_tokens", "join_tokens %d: want 0 to %d", o.JoinTokens, maxJoinTokens)
	}
	var rf uint32 // 0: the default
	if override(&rf, o.ReplicationFactor); o.ReplicationFactor != nil && rf == 0 {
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
			settings.TenantCertificateField = "commonName" // it cannot be empty; PUT /settings changes it
		}
	}
	if o.TenantLabel != "" {
		settings.TenantLabel = o.TenantLabel
	}
	if o.ReplicaLabel != "" {
		settings.ReplicaLabel = o.ReplicaLabel
	}
	return entry.InitRequest{Name: o.Name, ReplicationFactor: rf, Slots: o.Slots, Settings: settings, JoinTokens: o.JoinTokens}, nil
}

// snapshotClusterRequest restores a cluster from the archive in the body. The archive
// has everything but the number of join tokens.
func snapshotClusterRequest(w http.ResponseWriter, r *http.Request) (entry.InitRequest, error) {
	tokens := 0
	if v := r.URL.Query().Get("join_tokens"); v != "" {
		var err error
		if tokens, err = strconv.Atoi(v); err != nil || tokens < 0 || tokens > maxJoinTokens {
			return entry.InitRequest{}, bad("join_tokens", "join_tokens %q: want 0 to %d", shorten(v), maxJoinTokens)
		}
	}
	archive, err := readArchive(w, r)
	return entry.InitRequest{FromSnapshot: archive, JoinTokens: tokens}, err
}

// join makes this node a member. It answers when the node is active.
func (a *lifecycleAPI) join(_ http.ResponseWriter, r *http.Request, dry bool) (any, error) {
	var o struct {
		Token   string `json:"token"`
		Address string `json:"address"`
		Replace bool   `json:"replace"`
		Weight  uint32 `json:"weight"`
		// ResetControlState deletes this node's copy of the control state. Its samples
		// stay.
		ResetControlState bool `json:"reset_control_state"`
	}
	if err := decode(r, &o); err != nil {
		return nil, err
	}
	switch {
	case o.Token == "":
		return nil, bad("token", "a join token is wanted; `muster token create --role node` on a member makes one")
	case o.Address == "":
		return nil, bad("address", "host:port of a member's member door is wanted")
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
		a.awaitApplied(ctx) // so that this node has the members' reports of their gaps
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

// transferLeadership makes the named voter the leader, or one that the leader chooses.
// Any node forwards the request to the leader, once.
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

// awaitApplied gives the live nodes a few seconds to apply the revision that this node
// has, and says which of them did.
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
			done = done && !alive(h)
		}
		slices.Sort(o.Applied)
		slices.Sort(o.Pending)
		return done
	})
	return o
}

// pollReports calls done until it returns true. Its timeout follows Timing.Fresh, and is five
// seconds in production.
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
