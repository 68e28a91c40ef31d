// Package manual serves the embedded manual at /docs/, with search.
//
// A page's URL is the path of its Markdown file, such as /docs/recover.md, so the same links work in the repository,
// in messages and in the browser. All URLs are relative, for proxies with a path prefix. The pages contain no data of
// the cluster, and are rendered at the first request.
package manual

import (
	"cmp"
	"embed"
	"html/template"
	"io/fs"
	"net/http"
	"path"
	"strings"
	"sync"

	"github.com/muster-metrics/muster/docs"
)

//go:embed web
var web embed.FS

var (
	loadBook = sync.OnceValues(func() (*book, error) { return readBook(docs.Files) })
	layout   = sync.OnceValue(func() *template.Template { return template.Must(template.ParseFS(web, "web/page.html")) })
)

// contentTypes lists the files that are served unchanged.
var contentTypes = map[string]string{
	".css":  "text/css; charset=utf-8",
	".js":   "text/javascript; charset=utf-8",
	".json": "application/json",
	".svg":  "image/svg+xml",
	".yml":  "text/plain; charset=utf-8",
}

const contentPolicy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; base-uri 'none'; form-action 'self'; frame-ancestors 'none'"

// Serve serves the manual without authentication, and passes all other requests to next.
func Serve(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		reads := r.Method == http.MethodGet || r.Method == http.MethodHead
		switch name, below := strings.CutPrefix(r.URL.Path, "/docs/"); {
		case reads && below:
			serveFile(w, r, name)
		case reads && r.URL.Path == "/docs":
			w.Header().Set("Location", "docs/") // http.Redirect would lose a proxy's prefix
			w.WriteHeader(http.StatusFound)
		default:
			next.ServeHTTP(w, r)
		}
	})
}

// view is the input of the layout. Without a Page, it shows the results of a search.
type view struct {
	Root     string // relative URL of /docs/
	Parts    []part
	Page     *page
	Query    string
	Results  []result
	NotFound bool
}

// maxDepth limits the length of view.Root, which every link repeats.
const maxDepth = 8

func serveFile(w http.ResponseWriter, r *http.Request, name string) {
	w.Header().Set("Content-Security-Policy", contentPolicy)
	w.Header().Set("X-Content-Type-Options", "nosniff")
	w.Header().Set("Referrer-Policy", "no-referrer")
	w.Header().Set("Cache-Control", "no-cache")
	for _, files := range []fs.FS{web, docs.Files} {
		kind := contentTypes[path.Ext(name)]
		if _, err := fs.Stat(files, name); err == nil && kind != "" {
			w.Header().Set("Content-Type", kind)
			http.ServeFileFS(w, r, files, name) //nolint:gosec // only embedded files can be reached
			return
		}
	}
	b, err := loadBook()
	if err != nil {
		http.Error(w, "read the manual: "+err.Error(), http.StatusInternalServerError)
		return
	}
	v := view{
		Root:  "./" + strings.Repeat("../", min(strings.Count(name, "/"), maxDepth)),
		Parts: b.Parts,
		Page:  cmp.Or(b.pages[name], b.pages[name+".md"], b.pages[name+indexPage]),
	}
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	if name == "search" {
		v.Query = r.URL.Query().Get("q")
	} else if v.Page == nil {
		v.NotFound = true
		v.Query = strings.TrimSuffix(path.Base(name), ".md")
		w.WriteHeader(http.StatusNotFound)
	}
	v.Query = strings.TrimSpace(strings.ToValidUTF8(v.Query[:min(len(v.Query), maxQueryBytes)], ""))
	v.Results = b.search(v.Query)
	_ = layout().Execute(w, v) // the client may have disconnected
}
