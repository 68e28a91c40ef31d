package scenarios

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"net"
	"net/http"
	"strconv"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
)

// isNotDone reports whether the response is a no-leader error, which guarantees that nothing was
// changed.
func isNotDone(a fleet.Answer) bool {
	var p struct {
		Voters json.RawMessage `json:"voters"`
	}
	return a.Status == http.StatusServiceUnavailable && json.Unmarshal(a.Body, &p) == nil && p.Voters != nil
}

// isRemoved reports whether the response indicates that the node was removed from the cluster.
func isRemoved(a fleet.Answer) bool {
	return a.Status == http.StatusForbidden && bytes.Contains(a.Body, []byte("was removed from cluster"))
}

// tenantBody is the JSON body of the tenant API calls. The linearizability test treats each tenant
// as a register, whose value is the tenant's burst limit.
type tenantBody struct {
	Limits struct {
		Burst int64 `json:"burst_samples"`
	} `json:"limits"`
	Version uint64 `json:"version,omitempty"`
}

func tenantPath(id string) string { return "/api/v1/tenants/" + id }

// readTenant reads a tenant's configuration through a node. The consistency argument is "" for a
// linearizable read, or "local".
func readTenant(ctx context.Context, n *fleet.Node, h *history, id, consistency string) Op {
	op := Op{Node: n.Name, Tenant: id, Kind: Read, Outcome: Unknown, Call: h.now()}
	path := tenantPath(id)
	if consistency != "" {
		path += "?consistency=" + consistency
	}
	a, err := n.Admin(ctx, http.MethodGet, path, nil, nil)
	op.Return = h.now()
	switch {
	case err != nil || a.Status >= 500 || isRemoved(a):
		return op
	case a.Status == http.StatusOK:
		var t tenantBody
		if err := json.Unmarshal(a.Body, &t); err != nil {
			h.found("%v: %v", op, err)
			return op
		}
		op.Outcome, op.Value, op.Version, op.Revision = OK, t.Limits.Burst, t.Version, a.Revision()
	case a.Status == http.StatusNotFound:
		// A 404 response may have no revision header, in which case the revision is 0.
		op.Outcome, op.Revision = OK, a.Revision()
	default:
		h.found("%v: %d %s", op, a.Status, a.Body)
	}
	return op
}

// changeTenant puts or deletes a tenant through a node. It returns false if the request certainly
// changed nothing. It never retries, because the check must cover requests whose response was lost.
func changeTenant(ctx context.Context, n *fleet.Node, h *history, op Op) (Op, bool) {
	op.Node, op.Outcome = n.Name, Unknown
	header := map[string]string{}
	switch {
	case op.Expect.Any:
	case op.Expect.Version == 0:
		header["If-None-Match"] = "*"
	default:
		header["If-Match"] = strconv.Quote(strconv.FormatUint(op.Expect.Version, 10))
	}
	method, body := http.MethodDelete, any(nil)
	if op.Kind == Put {
		var t tenantBody
		t.Limits.Burst = op.Value
		method, body = http.MethodPut, t
	}
	op.Call = h.now()
	a, err := n.Admin(ctx, method, tenantPath(op.Tenant), header, body)
	op.Return = h.now()
	var dial *net.OpError
	switch {
	case err != nil: // Unless dialing failed, the request may have reached the node.
		return op, !errors.As(err, &dial) || dial.Op != "dial"
	case isNotDone(a):
		return op, false
	case a.Status >= 500 || isRemoved(a):
		return op, true
	case a.Status == http.StatusPreconditionFailed:
		op.Outcome = Conflict
	case a.Status == http.StatusNotFound && op.Kind == Delete:
		op.Outcome = Missing
	case a.Status == http.StatusOK:
		op.Outcome, op.Revision = OK, a.Revision()
		if op.Kind == Put {
			op.Version = versionOf(a.Header.Get("ETag"))
		}
	default:
		h.found("%v: %d %s", op, a.Status, a.Body)
	}
	return op, true
}

func versionOf(etag string) uint64 {
	text, err := strconv.Unquote(etag)
	if err != nil {
		return 0
	}
	n, _ := strconv.ParseUint(text, 10, 64)
	return n
}
