package ruler

import (
	"time"

	"github.com/muster-metrics/muster/cluster/arrivals"
	"github.com/muster-metrics/muster/cluster/state"
)

// maxArrivalsAge limits how often a tenant's workers compare the arrivals of all the tenants that they read.
const maxArrivalsAge = time.Second

// inputReader returns the Reader for the selectors of rules. Checkpoints and stored results use Config.Reader.
func (w *worker) inputReader() Reader {
	if len(state.RulesAlso(w.cfg.State().Tenant(w.key.Tenant))) == 0 {
		return w.cfg.Reader
	}
	return w.cfg.Reader.WithAlso(w.dependencies().writes)
}

// sharedArrivals is the status of the steady tenant with the newest sample among the tenants that some rules read.
type sharedArrivals struct {
	status arrivals.Status
	at     time.Time
}

// arrivals describes the senders of the tenants that the rules read. These tenants count as one tenant with several
// senders, so samples are outstanding only while no tenant is current.
func (w *worker) arrivals() arrivals.Status {
	st := w.cfg.State()
	own := w.cfg.Arrivals.Of(w.key.Tenant, w.key.Incarnation)
	also := state.RulesAlso(st.Tenant(w.key.Tenant))
	if len(also) == 0 {
		return own
	}
	shared := w.tenant.arrivals.Load()
	if shared == nil || time.Since(shared.at) >= maxArrivalsAge {
		shared = &sharedArrivals{own, time.Now()}
		for _, id := range state.ExpandTenants(st, also) {
			other := w.cfg.Arrivals.Of(id, st.Tenant(id).GetIncarnation())
			if other.Steady && (!shared.status.Steady || other.Newest > shared.status.Newest) {
				shared.status = other
			}
		}
		w.tenant.arrivals.Store(shared)
	}
	status := shared.status
	status.Unwritten = own.Unwritten
	return status
}
