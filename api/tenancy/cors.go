package tenancy

import (
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
)

// Origins selects the web pages whose scripts may query a node from a browser (CORS). The zero
// value allows none.
type Origins struct {
	pattern *regexp.Regexp
}

// anyOrigin is the pattern of the expression `.*`.
const anyOrigin = "^(?:.*)$"

// originMistakes are valid regular expressions that do not match the origins that their author means.
var originMistakes = []struct {
	pattern *regexp.Regexp
	message string
}{
	{regexp.MustCompile(`[,\s]https?[:?]`), "is a regular expression, not a list; separate origins with |"},
	{regexp.MustCompile(`://\*\\?\.`), `is a regular expression, in which * is not a wildcard; for subdomains, write 'https://.*\.example\.com'`},
	{regexp.MustCompile(`\w/[\w|]|/$`), "matches no origin, because an origin has no path; remove the last slash and any path"},
	{regexp.MustCompile(`^(localhost|[\w\\-]+(\.[\w\\-]+)+)(:\d+)?$`), "matches no origin, because an origin starts with http:// or https://"},
}

// ParseOrigins parses a regular expression that must match a page's whole origin, as in Prometheus'
// --web.cors.origin. An empty expression allows no origin.
func ParseOrigins(expression string) (Origins, error) {
	if expression == "" {
		return Origins{}, nil
	}
	const want = `want a regular expression such as 'https://(a|b)\.example\.com', or '.*' for every origin`
	_, err := regexp.Compile(expression) // compiled alone first, because a)|(b would escape the anchors
	var pattern *regexp.Regexp
	if err == nil {
		pattern, err = regexp.Compile("^(?:" + expression + ")$")
	}
	if err != nil {
		return Origins{}, fmt.Errorf("%w; %s", err, want)
	}
	for _, m := range originMistakes {
		if m.pattern.MatchString(expression) {
			return Origins{}, fmt.Errorf("%q %s", expression, m.message)
		}
	}
	return Origins{pattern}, nil
}

// Enabled reports whether an expression is configured.
func (o Origins) Enabled() bool { return o.pattern != nil }

// CORS wraps a query route so that scripts from the given origins can call it. It responds to
// preflight requests itself, because they carry no credentials. Scripts must send their token in a
// header: browsers are not allowed to add cookies, stored passwords or client certificates.
func (t *Authenticator) CORS(allowed Origins, next http.Handler) http.Handler {
	if !allowed.Enabled() {
		return next
	}
	names := []string{"Accept", "Authorization", "Cache-Control", "Content-Type", "Origin", thanosHeader, cortexHeader}
	if own := http.CanonicalHeaderKey(t.header); own != "" && !slices.Contains(names, own) {
		names = append(names, own)
	}
	requestHeaders := strings.Join(names, ", ")
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h, origin := w.Header(), r.Header.Get("Origin")
		h.Add("Vary", "Origin")
		if origin != "" && allowed.pattern.MatchString(origin) {
			if allowed.pattern.String() == anyOrigin {
				origin = "*"
			}
			h.Set("Access-Control-Allow-Origin", origin)
			h.Set("Access-Control-Allow-Methods", "GET, POST, OPTIONS")
			h.Set("Access-Control-Allow-Headers", requestHeaders)
			h.Set("Access-Control-Expose-Headers", "Date, Retry-After, Muster-Complete, Muster-Warning, Muster-Info, Muster-Causes")
		}
		if r.Method == http.MethodOptions {
			w.WriteHeader(http.StatusNoContent)
			return
		}
		next.ServeHTTP(w, r)
	})
}
