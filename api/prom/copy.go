package prom

import (
	"errors"
	"fmt"
	"net/http"
	"strconv"

	"github.com/muster-metrics/muster/cluster/state"
)

// CopyHeader marks a request that copies a tenant's samples, and does not count as a use of the metrics that it reads.
const CopyHeader = "Muster-Copy"

// The values of the parameter tenant_label.
const (
	labelAdded   = "add"
	labelOmitted = "omit"
)

var errOneTenant = errors.New("the request must name one tenant")

// applyCopyOptions reads CopyHeader and the parameter tenant_label.
func (s *scope) applyCopyOptions(w http.ResponseWriter, r *http.Request) error {
	s.forCopy = r.Header.Get(CopyHeader) != ""
	if !s.forCopy {
		return nil
	}
	switch mode := r.URL.Query().Get("tenant_label"); {
	case mode == "":
	case mode != labelAdded && mode != labelOmitted:
		return badParam("tenant_label", errors.New("the value must be add or omit"))
	case !s.selectsOneTenant():
		return badParam("tenant_label", errOneTenant)
	default:
		s.tenantLabel = mode
		w.Header().Set("Muster-Tenant-Label", mode) // remnant for 0.9.0, whose command checks it
	}
	return nil
}

// confirmCopiedTenant refuses a request with tenant_label whose tenant does not exist, because an empty response would
// count as complete. A header lets the client notice a new tenant of the same ID.
func (s scope) confirmCopiedTenant(w http.ResponseWriter, st *state.State) error {
	if s.tenantLabel == "" || st == nil {
		return nil
	}
	tenants := s.tenants(st)
	if len(tenants) == 0 {
		return apiError{http.StatusGone, "not_found", fmt.Errorf("tenant %s does not exist, or has been deleted", s.primary())}
	}
	w.Header().Set("Muster-Tenant-Incarnation", strconv.FormatUint(tenants[0].GetIncarnation(), 10))
	return nil
}
