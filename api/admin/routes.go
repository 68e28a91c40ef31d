package admin

import (
	"maps"
	"net/http"
)

// routes returns all routes of the API. Each group of routes has its own type, which embeds api.
func (a *api) routes() map[string]http.Handler {
	routes := map[string]http.Handler{
		"GET /api/v1/openapi.json": http.HandlerFunc(a.openAPIDocument),
		"GET /api/v1/whoami":       http.HandlerFunc(a.whoami),
	}
	maps.Copy(routes, (&clusterAPI{a, sharedStateCheck{turn: make(chan struct{}, 1)}}).routes())
	maps.Copy(routes, (&lifecycleAPI{a}).routes())
	maps.Copy(routes, (&ringAPI{a}).routes())
	maps.Copy(routes, (&tenantAPI{a}).routes())
	maps.Copy(routes, (&seriesAPI{a}).routes())
	maps.Copy(routes, (&rulesAPI{a}).routes())
	maps.Copy(routes, (&credentialAPI{a}).routes())
	maps.Copy(routes, (&reportAPI{a}).routes())
	return routes
}

// clusterAPI serves the routes for members, settings and cluster health.
type clusterAPI struct {
	*api
	// stateCheck is the latest comparison of the members' control state hashes, shared between
	// verify requests.
	stateCheck sharedStateCheck
}

func (a *clusterAPI) routes() map[string]http.Handler {
	return map[string]http.Handler{
		"GET /api/v1/cluster/status":                  http.HandlerFunc(a.status),
		"GET /api/v1/cluster/members":                 a.read(a.members),
		"GET /api/v1/cluster/members/{name}":          a.read(a.member),
		"PUT /api/v1/cluster/members/{name}":          a.change(a.putMember),
		"DELETE /api/v1/cluster/members/{name}":       a.change(a.removeMember),
		"POST /api/v1/cluster/members/{name}/drain":   a.change(a.drainMember),
		"POST /api/v1/cluster/members/{name}/undrain": a.change(a.undrainMember),
		"POST /api/v1/cluster/accept-loss":            a.change(a.acceptLoss),
		"GET /api/v1/cluster/events":                  a.read(a.events),
		"GET /api/v1/cluster/verify":                  http.HandlerFunc(a.verify),
		"GET /api/v1/settings":                        a.read(a.settings),
		"PUT /api/v1/settings":                        a.change(a.putSettings),
	}
}

// lifecycleAPI serves the routes for init, join, snapshots, recovery and leadership transfer.
type lifecycleAPI struct{ *api }

func (a *lifecycleAPI) routes() map[string]http.Handler {
	return map[string]http.Handler{
		"POST /api/v1/cluster/init":      a.action(a.init),
		"POST /api/v1/cluster/join":      a.action(a.join),
		"POST /api/v1/cluster/leader":    a.action(a.transferLeadership),
		"POST /api/v1/cluster/recover":   a.action(a.recover),
		"DELETE /api/v1/cluster/founder": a.action(a.forgetFounder),
		"GET /api/v1/snapshot":           http.HandlerFunc(a.getSnapshot),
		"POST /api/v1/snapshot":          a.action(a.postSnapshot),
	}
}

// ringAPI serves the routes for rings, their slots and slot moves.
type ringAPI struct{ *api }

func (a *ringAPI) routes() map[string]http.Handler {
	return map[string]http.Handler{
		"GET /api/v1/rings":                   a.read(a.rings),
		"GET /api/v1/rings/{name}":            a.read(a.ring),
		"PUT /api/v1/rings/{name}":            a.change(a.putRing),
		"DELETE /api/v1/rings/{name}":         a.change(a.deleteRing),
		"GET /api/v1/rings/{name}/slots":      a.read(a.slots),
		"POST /api/v1/rings/{name}/plan":      a.read(a.plan),
		"POST /api/v1/rings/{name}/rebalance": http.HandlerFunc(a.rebalance),
	}
}

// tenantAPI serves the routes that read or change tenants.
type tenantAPI struct{ *api }

func (a *tenantAPI) routes() map[string]http.Handler {
	return map[string]http.Handler{
		"GET /api/v1/tenants":                      a.read(a.tenants),
		"GET /api/v1/tenants/{id}":                 a.read(a.tenant),
		"PUT /api/v1/tenants/{id}":                 a.change(a.putTenant),
		"DELETE /api/v1/tenants/{id}":              a.change(a.deleteTenant),
		"POST /api/v1/tenants/{id}/undelete":       a.change(a.undeleteTenant),
		"GET /api/v1/deletions":                    a.read(a.deletions),
		"GET /api/v1/tenants/{id}/tokens":          a.read(a.tenantTokens),
		"POST /api/v1/tenants/{id}/tokens":         a.change(a.createTenantToken),
		"DELETE /api/v1/tenants/{id}/tokens/{tid}": a.change(a.revokeTenantToken),
		"GET /api/v1/tenants/{id}/ring":            a.read(a.tenantRing),
		"PUT /api/v1/tenants/{id}/ring":            a.change(a.putTenantRing),
		"POST /api/v1/rings":                       a.change(a.putRings),
	}
}

// seriesAPI serves the routes for deletions of series.
type seriesAPI struct{ *api }

func (a *seriesAPI) routes() map[string]http.Handler {
	return map[string]http.Handler{
		"POST /api/v1/tenants/{id}/admin/tsdb/delete_series":           a.deleteSeries(http.StatusNoContent),
		"PUT /api/v1/tenants/{id}/admin/tsdb/delete_series":            a.deleteSeries(http.StatusNoContent),
		"POST /api/v1/tenants/{id}/series-deletions":                   a.deleteSeries(http.StatusOK),
		"GET /api/v1/tenants/{id}/series-deletions":                    a.read(a.list),
		"GET /api/v1/series-deletions":                                 a.read(a.list),
		"POST /api/v1/tenants/{id}/series-deletions/{deletion}/undo":   a.change(a.undo),
		"POST /api/v1/tenants/{id}/series-deletions/{deletion}/forget": a.change(a.forget),
	}
}

// rulesAPI serves the routes for recording and alerting rules.
type rulesAPI struct{ *api }

func (a *rulesAPI) routes() map[string]http.Handler {
	return map[string]http.Handler{
		"GET /api/v1/rule-groups":                       a.read(a.groups),
		"GET /api/v1/tenants/{id}/rules":                a.read(a.files),
		"PUT /api/v1/tenants/{id}/rules":                a.change(a.putRules),
		"GET /api/v1/tenants/{id}/rules/{namespace}":    a.read(a.file),
		"DELETE /api/v1/tenants/{id}/rules/{namespace}": a.change(a.deleteFile),
	}
}

// credentialAPI serves the routes for operator tokens, join tokens and certificates.
type credentialAPI struct{ *api }

func (a *credentialAPI) routes() map[string]http.Handler {
	return map[string]http.Handler{
		"GET /api/v1/tokens":                   a.read(a.tokens),
		"POST /api/v1/tokens":                  a.change(a.createToken),
		"DELETE /api/v1/tokens/{id}":           a.change(a.revokeToken),
		"GET /api/v1/ca":                       a.read(a.caBundle),
		"GET /api/v1/certificates":             a.read(a.certificates),
		"POST /api/v1/certificates":            a.action(a.issueCertificate),
		"DELETE /api/v1/certificates/{serial}": a.change(a.revokeCertificate),
		"POST /api/v1/certificates/renew":      a.action(a.renewCertificate),
		"POST /api/v1/certificates/rotate":     a.change(a.rotateCA),
	}
}
