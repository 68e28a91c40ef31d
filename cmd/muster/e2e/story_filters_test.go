package e2e

import (
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/api/prom"
)

func TestEveryReadRefusesLabelFilters(t *testing.T) {
	writes := []string{"/api/v1/receive", "/api/v1/write", "/api/v1/push", "/api/v1/import/prometheus", "/api/v1/otlp", "/api/v1/otlp/v1/metrics"}
	const form = "application/x-www-form-urlencoded"
	inBubble(t, func(t *testing.T) {
		b := slottedBed(t, 1, 1, fewSlots)
		b.cli(0, "tenant", "create", "a")
		tenant := b.callerOf("http://"+b.nodes[0].cfg.Write, b.newTenantToken("a"))
		operator := b.callerOf("https://"+b.nodes[0].cfg.HTTP, strings.TrimSpace(b.cli(0, "token", "create", "--role", "admin")))
		ofTenant, ofOperator := b.nodes[0].node.Routes()
		posted := 0
		for c, patterns := range map[tokenCaller][]string{tenant: ofTenant, operator: ofOperator} {
			for _, pattern := range patterns {
				method, path, hasMethod := strings.Cut(pattern, " ")
				if !hasMethod {
					method, path = http.MethodGet, pattern
				}
				if slices.Contains(writes, path) {
					continue
				}
				takesForms := slices.Contains(prom.Paths(), path) && path != "/api/v1/read"
				path = regexp.MustCompile(`\{\w+\}`).ReplaceAllString(strings.NewReplacer("{$}", "", "/api/v1/\n", "/api/v1/tenants").Replace(path+"\n"), "a")
				path = strings.TrimSpace(path)
				for _, name := range []string{"extra_label", "extra_filters", "extra_filters[]"} {
					refuses := func(method, query, body, media string) {
						code, text := c.send(method, path+query, []byte(body), "Content-Type", media)
						require.Equal(t, http.StatusBadRequest, code, "%s %s%s %s: %s", method, path, query, body, text)
						require.Contains(t, text, `invalid parameter \"`+name+`\"`)
					}
					filter := "query=up&" + url.QueryEscape(name) + "=customer%3Dacme"
					refuses(method, "?"+filter, "", "")
					refuses(method, "?"+name+"=a;b", "", "")
					if method == http.MethodGet {
						refuses(method, "", filter, form)
					}
					if !takesForms {
						continue
					}
					if code, _ := c.send(http.MethodPost, path, nil); code != http.StatusMethodNotAllowed {
						refuses(http.MethodPost, "", filter, form)
						refuses(http.MethodPost, "", "--x\r\nContent-Disposition: form-data; name=\""+name+"\"\r\n\r\na=b\r\n--x--\r\n", "multipart/form-data; boundary=x")
						posted++
					}
				}
			}
		}
		require.Greater(t, posted, 30)

		code, text := tenant.send(http.MethodPost, "/api/v1/import/prometheus?extra_label=extra_label=acme", []byte("up 1\n"))
		require.Equal(t, http.StatusNoContent, code, text)
		tenant.gets(`/api/v1/query?query=up{extra_label="acme"}`, http.StatusOK, `"extra_label":"acme"`)
	})
}
