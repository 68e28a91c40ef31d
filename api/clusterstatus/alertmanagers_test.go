package clusterstatus

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

func TestOnlyADefaultAlertmanagerThatNoNodeReachesIsAProblem(t *testing.T) {
	type probe = clusterpb.UnreachableAlertmanager
	for _, test := range []struct {
		section          string
		n1, n2           *probe
		warning, problem string
	}{
		{"default", nil, nil, "", ""},
		{"default", &probe{FailingMs: 59_000}, &probe{}, "", ""},
		{"default", &probe{FailingMs: 299_000}, &probe{}, ".* unreachable from every node for 4m59s.*", ""},
		{"default", &probe{FailingMs: 300_000}, &probe{}, "", ".* unreachable from every node for 5m0s.*"},
		{"default", &probe{}, &probe{FailingMs: 300_000, Refused: true, Error: "why"}, "", `.* refused the requests of every node .* n2: "why"`},
		{"own", &probe{FailingMs: 900_000}, &probe{}, `Alertmanager "own" .* every node .*`, ""},
		{"default", &probe{FailingMs: 900_000}, nil, ".* from n1 for 15m0s; .*", ""},
		{"default", &probe{FailingMs: 900_000, Relayed: true}, nil, ".* from n1 for 15m0s, so other nodes send .*", ""},
		{"default", &probe{FailingMs: 900_000, Relayed: true}, &probe{}, ".* from n1, n2 .*", ""},
	} {
		live := []*clusterpb.Health{{Report: &clusterpb.Report{Node: "unconfigured"}}}
		for node, p := range map[string]*probe{"n1": test.n1, "n2": test.n2} {
			r := &clusterpb.RulerStatus{Alertmanagers: []string{"default", "own"}}
			if p != nil {
				p.Section = test.section
				r.Unreachable = []*probe{p}
			}
			live = append(live, &clusterpb.Health{Report: &clusterpb.Report{Node: node, Ruler: r}})
		}
		var o Status
		o.addUnreachableAlertmanagers(live)
		require.Regexp(t, "^"+test.warning+"$", strings.Join(o.Warnings, "\n"))
		require.Regexp(t, "^"+test.problem+"$", strings.Join(o.Problems, "\n"))
	}
}
