package consoletest

import (
	"cmp"
	"encoding/json"
	"net/http"
	"slices"

	"github.com/muster-metrics/muster/api/cause"
)

// WritePort returns a fake write port that accepts one token, which covers several tenants and belongs to the first.
// Each response contains the name of the tenant that it is for.
func (c Cluster) WritePort(token string, covered ...string) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		w.Header().Set("Muster-Complete", "true")
		named := r.Header.Get("THANOS-TENANT")
		body, found := c.tenantResponses(named, covered)[r.URL.Path]
		switch {
		case r.Header.Get("Authorization") != "Bearer "+token:
			cause.Set{cause.NoToken}.Write(w.Header())
			w.WriteHeader(http.StatusUnauthorized)
			body = object{"error": "no tenant token"}
		case named != "" && !slices.Contains(covered, named):
			w.WriteHeader(http.StatusForbidden)
			body = object{"errorType": "forbidden", "error": "the token does not cover this tenant"}
		case !found:
			w.WriteHeader(http.StatusNotFound)
			body = object{"error": "no such route"}
		}
		_ = json.NewEncoder(w).Encode(body)
	})
}

// tenantResponses returns the responses by path, for a request whose tenant header is named.
func (c Cluster) tenantResponses(named string, covered []string) map[string]any {
	id := cmp.Or(named, covered[0])
	var series []object
	for _, tenant := range covered {
		if named == "" || named == tenant {
			series = append(series, object{"metric": object{"__name__": "up", "tenant_id": tenant}, "value": []any{0, "1"}})
		}
	}
	usage := c.usageOf(0)
	usage["limits"] = []object{{"limit": "usage of " + id, "used": 1, "of": 2}}
	rule := object{"type": "alerting", "name": "rule of " + id, "query": "up", "labels": object{}, "state": "inactive"}
	stats := object{"headStats": object{"numSeries": 1}, "seriesCountByMetricName": []object{{"name": "metric of " + id, "value": 1}}}
	return map[string]any{
		"/api/v1/tenant":                object{"id": id, "state": "active", "authenticated": true, "tenants": covered, "limits": object{"limit of " + id: 1}},
		"/api/v1/tenant/usage":          usage,
		"/api/v1/tenant/refusals":       object{"refusals": []object{{"reason": "refusal of " + id}}},
		"/api/v1/tenant/rule-groups":    object{"groups": []object{{"namespace": "f", "group": "group of " + id, "rules": 1}}},
		"/api/v1/rules":                 object{"data": object{"groups": []object{{"rules": []object{rule}}}}},
		"/api/v1/status/tsdb":           object{"data": stats},
		"/api/v1/queries":               object{"queries": []object{{"id": "1", "query": "query of " + id}}},
		"/api/v1/query":                 object{"data": object{"resultType": "vector", "result": series}},
		"/api/v1/label/__name__/values": object{"data": []string{"metric of " + cmp.Or(named, "all")}},
		"/api/v1/metadata":              object{"data": object{}},
	}
}
