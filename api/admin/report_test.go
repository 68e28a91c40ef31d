package admin

import (
	"encoding/json"
	"net/http"
	"slices"
	"strings"
	"testing"
)

// CheckReports validates example responses of the endpoints that aggregate measurements, keyed by
// route pattern, against the OpenAPI document. An external test calls it, because the packages that
// produce the responses import this package.
func CheckReports(t *testing.T, answers map[string]any) {
	t.Helper()
	d := newDocument(t)
	for _, pattern := range slices.Concat(reportRoutes, bucketRoutes) {
		body, err := json.Marshal(answers[pattern])
		ok(t, err)
		op := d.operations()[strings.Replace(pattern, " /api/v1", " ", 1)]
		d.fits("answer of "+pattern, d.answer(op, "200"), body)
	}
	for pattern := range answers {
		if !slices.Contains(slices.Concat(reportRoutes, bucketRoutes), pattern) {
			t.Errorf("%s is no report", pattern)
		}
	}
}

// relabelTrial exercises the API operation that previews relabelling rules.
func (d *document) relabelTrial(b *testNode) {
	d.t.Helper()
	const pattern, path = "/tenants/{id}/relabel", "/tenants/a/relabel"
	try := func(r *http.Request) (any, error) {
		_, err := ReadRelabelTrial(r)
		return RelabelResults{[]RelabelResult{{Series: "up", Result: `up{a="b"}`}, {Series: "go", Dropped: true, Rule: 1}}}, err
	}
	defer b.swap(b.swap(New(b.node, Config{Name: b.name, Reports: map[string]Report{"POST /api/v1/tenants/{id}/relabel": try}})))
	d.call(b, "POST", pattern, path, `{"rules":[{"action":"drop","source_labels":["__name__"],"regex":"go"}],"series":["up","go"]}`, 200)
	d.call(b, "POST", pattern, path, `{"series":["up{"]}`, 400)
}
