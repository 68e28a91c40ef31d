package prom

import (
	"errors"
	"net/http"
)

// CopyHeader marks a request that copies a tenant's samples, and does not count as a use of the metrics that it reads.
const CopyHeader = "Muster-Copy"

// The values of the parameter tenant_label.
const (
	labelAdded   = "add"
	labelOmitted = "omit"
)

var errOneTenant = errors.New("the request must name one tenant")

// applyCopyOptions reads CopyHeader and the parameter tenant_label. The response repeats the parameter in a header,
// because older releases ignore it.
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
		w.Header().Set("Muster-Tenant-Label", mode)
	}
	return nil
}
