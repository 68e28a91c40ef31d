package admin

import (
	_ "embed"
	"encoding/json"
	"net/http"
	"net/url"
	"path"
	"regexp"
	"slices"
	"strings"
	"sync"
)

// openAPI is the OpenAPI 3.1 description of this API. Tests check it against the routes and their
// actual requests and responses.
//
//go:embed openapi.json
var openAPI []byte

// openAPIDocument serves the OpenAPI document. It works before the node is in a cluster.
func (a *api) openAPIDocument(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	_, _ = w.Write(openAPI)
}

// routeParameters lists the parameters of a route.
type routeParameters struct {
	names  []string // header names end in a colon, such as "If-Match:"
	arrays []string // the names that may repeat
}

// documentedParameters maps each route pattern to its parameters in the OpenAPI document.
var documentedParameters = sync.OnceValue(func() map[string]routeParameters {
	type parameter struct {
		Ref      string `json:"$ref"`
		Name, In string
		Schema   struct{ Type any }
	}
	var doc struct {
		Paths      map[string]map[string]struct{ Parameters []parameter }
		Components struct{ Parameters map[string]parameter }
	}
	must(json.Unmarshal(openAPI, &doc))
	out := map[string]routeParameters{}
	for at, methods := range doc.Paths {
		for method, op := range methods {
			var names, arrays []string
			for _, p := range op.Parameters {
				if p.Ref != "" {
					p = doc.Components.Parameters[path.Base(p.Ref)]
				}
				if p.Schema.Type == "array" {
					arrays = append(arrays, p.Name)
				}
				switch p.In {
				case "query":
					names = append(names, p.Name)
				case "header":
					names = append(names, p.Name+":")
				}
			}
			out[strings.ToUpper(method)+" /api/v1"+at] = routeParameters{names, arrays}
		}
	}
	return out
})

// checkParameters rejects parameters that the route does not support. Otherwise a mistyped dry_run
// would apply the change, and an ignored If-Match could overwrite a concurrent change.
func checkParameters(pattern string, r *http.Request) error {
	q, err := url.ParseQuery(r.URL.RawQuery)
	if err != nil {
		return bad("query", "invalid URL query: %v", err)
	}
	route, known := documentedParameters()[pattern]
	names := route.names
	for name, values := range q {
		switch {
		case known && !slices.Contains(names, name):
			return bad(shorten(name), "unknown query parameter %q; %s has %s", shorten(name), pattern, queryNames(names))
		case len(values) > 1 && !slices.Contains(route.arrays, name):
			return bad(shorten(name), "%s is given %d times", shorten(name), len(values))
		}
	}
	if !known || r.Method == http.MethodGet || r.Method == http.MethodHead {
		return nil // conditional headers on a GET are meant for caches, so ignore them
	}
	for _, name := range []string{"If-Match", "If-None-Match", requestHeader} {
		if r.Header.Get(name) != "" && !slices.Contains(names, name+":") {
			return bad(name, "%s does not support the %s header", pattern, name)
		}
	}
	return nil
}

func queryNames(names []string) string {
	var own []string
	for _, n := range names {
		if !strings.HasSuffix(n, ":") {
			own = append(own, n)
		}
	}
	if len(own) == 0 {
		return "none"
	}
	return strings.Join(own, ", ")
}

// namespacePath matches the escaped path of a rule namespace, whose name may contain slashes.
var namespacePath = regexp.MustCompile(`^/api/v1/tenants/[^/]+/rules/[^/]+$`)

// RejectUncleanPaths rejects API paths with empty, "." or ".." segments, which http.ServeMux would
// redirect to a different object.
func RejectUncleanPaths(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if rest, ours := strings.CutPrefix(r.URL.Path, "/api/v1/"); ours {
			segments := strings.Split(rest, "/")
			if namespacePath.MatchString(r.URL.EscapedPath()) {
				segments = strings.SplitN(rest, "/", 4)
			}
			for _, segment := range segments {
				if segment == "" || segment == "." || segment == ".." {
					send(w, http.StatusBadRequest, bad("path", "the path %q has an invalid segment %q", shorten(r.URL.Path), segment))
					return
				}
			}
		}
		next.ServeHTTP(w, r)
	})
}
