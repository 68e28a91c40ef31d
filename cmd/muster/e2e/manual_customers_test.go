package e2e

import (
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestACustomersDataSourceAsTheManualSetsItUp(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		m := newManual(t)
		tokens := map[string]string{}
		for _, line := range commandsIn(readDoc(t, "docs/grafana.md")) {
			command, file, _ := strings.Cut(line, " > ")
			tokens[file] = strings.TrimSpace(m.cli(0, shellWords(command)[1:]...))
		}
		m.tenantCaller(tokens["sender.token"]).pushes(`up{customer="classified",job="web"} 1`, http.StatusNoContent)
		m.tenantCaller(m.token).pushes(`up{customer="classified",job="classified"} 1`, http.StatusNoContent)

		source := strings.NewReplacer("10.0.0.1:19291", m.nodes[0].cfg.Write, "${MUSTER_TOKEN}", tokens["acme.token"]).Replace(readDoc(t, "docs/examples/grafana.yml"))
		grafana := m.callerOf(valueAt(t, source, "datasources", "url"), "")
		header := []string{
			valueAt(t, source, "datasources", "jsonData", "httpHeaderName1"), valueAt(t, source, "datasources", "secureJsonData", "httpHeaderValue1"),
			"Content-Type", formMediaType,
		}
		code, text := grafana.send(valueAt(t, source, "datasources", "jsonData", "httpMethod"), "/api/v1/query", []byte("query=count(up) by (customer)"), header...)
		require.Equal(t, http.StatusOK, code, text)
		require.Regexp(t, `"result":\[\{"metric":\{"customer":"acme"\},"value":\[[\d.]+,"1"\]\}\]`, text)
		for path, want := range map[string]string{"status/buildinfo": "version", "rules": "groups", "metadata": "success", "label/job/values": `["web"]`} {
			require.NotContains(t, grafana.gets("/api/v1/"+path, http.StatusOK, want, header...), "classified")
		}
	})
}
