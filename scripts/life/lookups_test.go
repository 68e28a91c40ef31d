package life

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
)

// checkLookups fails the test if the complete label lookups of a range lack a name or a value of its series.
func (t *tenant) checkLookups(n *node, begin, end time.Time) {
	const attempts = 3 // A deletion or a fault between two requests causes a difference too, but not repeatedly.
	var lacking string
	for range attempts {
		if lacking = t.lackingInLookups(n, begin, end); lacking == "" {
			return
		}
	}
	t.cluster.fail("a label lookup from %s lacks %s, which tenant %s has from %s to %s", n, lacking, t.name, age(begin), age(end))
}

// lackingInLookups returns a name or a value that only /series returns, or "".
func (t *tenant) lackingInLookups(n *node, begin, end time.Time) string {
	lookUp := func(path string, into any) (complete bool) {
		form := url.Values{"match[]": {`{__name__=~".+"}`}, "start": {fmt.Sprint(begin.Unix())}, "end": {fmt.Sprint(end.Unix())}}
		address := "http://" + n.cfg.Write + "/api/v1/" + path + "?" + form.Encode()
		a, err := fleet.Ask(context.Background(), t.cluster.Client, http.MethodGet, address, map[string]string{"THANOS-TENANT": t.name}, nil)
		return err == nil && a.Header.Get("Muster-Complete") == "true" && json.Unmarshal(a.Body, &struct{ Data any }{into}) == nil
	}
	var series []map[string]string
	var names []string
	if !lookUp("series", &series) || !lookUp("labels", &names) {
		return ""
	}
	values := map[string][]string{}
	for _, ls := range series {
		for name, value := range ls {
			if !slices.Contains(names, name) {
				return "the label " + name
			}
			found, ok := values[name]
			if !ok && !lookUp("label/"+name+"/values", &found) {
				return ""
			}
			values[name] = found
			if !slices.Contains(found, value) {
				return fmt.Sprintf("%s=%q", name, value)
			}
		}
	}
	return ""
}
