package admin

import "net/http"

// Identity describes the authenticated caller and the node that responded.
type Identity struct {
	Role string `json:"role"`
	// Name is the caller's name as recorded in cluster events.
	Name string `json:"name"`
	Node string `json:"node"`
	// Cluster is the cluster's name, or "" if the node is not in a cluster.
	Cluster string `json:"cluster"`
	Version string `json:"version"`
}

// whoami returns the caller's Identity. It works before the node is in a cluster.
func (a *api) whoami(w http.ResponseWriter, r *http.Request) {
	c := callerOf(r)
	send(w, http.StatusOK, Identity{
		Role: c.role.String(), Name: c.actor, Node: a.cfg.Name, Cluster: a.node.State().Cluster().GetName(), Version: a.cfg.Version,
	})
}
