package admin

import (
	"net/http"

	"github.com/muster-metrics/muster/cluster/state"
)

// FormerFounder is the answer to the request to give up the founder.
type FormerFounder struct {
	Founder string `json:"founder"`
	Address string `json:"address"`
	DryRun  bool   `json:"dry_run,omitempty"`
}

// forgetFounder ends this node's promise to wait for the cluster that another node creates.
func (a *lifecycleAPI) forgetFounder(_ http.ResponseWriter, _ *http.Request, dry bool) (any, error) {
	p := a.node.Promise()
	if p == nil {
		return nil, notFound("this node waits for no other one to create a cluster")
	}
	if !dry {
		if err := a.node.SetPromise(p, nil); err != nil {
			return nil, err
		}
		a.log.Info("an operator has given up the node that was to create the cluster", "founder", state.Quote(p.Founder), "address", p.Address)
	}
	return FormerFounder{p.Founder, p.Address, dry}, nil
}
