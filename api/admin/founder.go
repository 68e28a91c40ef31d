package admin

import (
	"net/http"

	"github.com/muster-metrics/muster/cluster/state"
)

// FormerFounder is the response to a request to stop waiting for another node to create the
// cluster. It identifies that other node.
type FormerFounder struct {
	Founder string `json:"founder"`
	Address string `json:"address"`
	DryRun  bool   `json:"dry_run,omitempty"`
}

// forgetFounder makes this node stop waiting for another node to create the cluster.
func (a *lifecycleAPI) forgetFounder(_ http.ResponseWriter, _ *http.Request, dry bool) (any, error) {
	p := a.node.Promise()
	if p == nil {
		return nil, notFound("this node is not waiting for another node to create a cluster")
	}
	if !dry {
		if err := a.node.SetPromise(p, nil); err != nil {
			return nil, err
		}
		a.log.Info("stopped waiting for the cluster's founder at an operator's request", "founder", state.Quote(p.Founder), "address", p.Address)
	}
	return FormerFounder{p.Founder, p.Address, dry}, nil
}
