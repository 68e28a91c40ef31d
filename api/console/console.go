// Package console serves muster's web UI. The static files in web/ are embedded in the binary and
// contain no cluster data: the page calls the admin API and the query API with the user's token.
// All its URLs are relative, so that a proxy can serve it under any path prefix.
package console

import (
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"embed"
	"encoding/hex"
	"io/fs"
	"net/http"
	"path"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"time"
)

//go:embed web
var web embed.FS

// contentTypes lists the file types allowed in web/. The system's MIME table is not used because it
// differs between machines.
var contentTypes = map[string]string{
	".css":   "text/css; charset=utf-8",
	".html":  "text/html; charset=utf-8",
	".ico":   "image/x-icon",
	".js":    "text/javascript; charset=utf-8",
	".json":  "application/json",
	".png":   "image/png",
	".svg":   "image/svg+xml",
	".txt":   "text/plain; charset=utf-8",
	".woff2": "font/woff2",
}

// headers holds the HTTP headers sent with every console file. They restrict the page to
// its own scripts and its own server, and prevent other pages from framing it.
var headers = map[string]string{
	"Content-Security-Policy": "default-src 'none'; script-src 'self'; style-src 'self' 'unsafe-inline'; img-src 'self' data:; " +
		"connect-src 'self'; font-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
	"X-Content-Type-Options": "nosniff",
	"Referrer-Policy":        "no-referrer",
	"Cache-Control":          "no-cache", // browsers cache a file but revalidate it with its ETag
	"Vary":                   "Accept-Encoding",
}

// file is a static file, prepared for serving.
type file struct {
	contentType string
	hash        string
	text        []byte
	compressed  []byte // gzip-compressed content; nil if compression does not help
}

// lineComment matches a comment that has one line to itself. Such comments are not sent, and their empty lines keep
// the line numbers in a browser's errors right.
var lineComment = regexp.MustCompile(`(?m)^ *(// .*|/\*\*? [^*\n]*\*/)$`)

// files maps URL paths to the console's files. They are compressed once, on first use.
var files = sync.OnceValue(func() map[string]file {
	found := map[string]file{}
	_ = fs.WalkDir(web, "web", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		text, err := web.ReadFile(name)
		if err != nil {
			return err
		}
		isSource := path.Ext(name) == ".js" || path.Ext(name) == ".css"
		if isSource && path.Dir(name) != "web/lib" {
			text = lineComment.ReplaceAll(text, nil)
		}
		url := "/console" + strings.TrimPrefix(name, "web")
		if name == "web/index.html" {
			url = "/"
		}
		found[url] = newFile(path.Ext(name), text)
		return nil
	}) // reading embedded files cannot fail
	return found
})

// The scripts show the views of a tenant on tenantPage, and ask for no token on localPage.
var (
	tenantPage = pageFor("tenant")
	localPage  = pageFor("local")
)

// pageFor returns the console's page, marked with its audience.
func pageFor(audience string) func() file {
	return sync.OnceValue(func() file {
		return newFile(".html", bytes.Replace(files()["/"].text, []byte("<html"), []byte(`<html data-audience="`+audience+`"`), 1))
	})
}

func newFile(extension string, text []byte) file {
	sum := sha256.Sum256(text)
	return file{contentTypes[extension], hex.EncodeToString(sum[:16]), text, compress(text)}
}

func compress(text []byte) []byte {
	var out bytes.Buffer
	w, _ := gzip.NewWriterLevel(&out, gzip.BestCompression) // fails only for an invalid compression level
	_, _ = w.Write(text)                                    // writing to a buffer cannot fail
	_ = w.Close()
	if out.Len() >= len(text) {
		return nil
	}
	return out.Bytes()
}

// Serves reports whether the request is for a file of the console.
func Serves(r *http.Request) bool {
	return ServesPage(r) || reads(r) && strings.HasPrefix(r.URL.Path, "/console/") && files()[r.URL.Path].text != nil
}

// ServesPage reports whether the request is for the console's page. Alerts link to /graph, as in Prometheus.
func ServesPage(r *http.Request) bool {
	return reads(r) && (r.URL.Path == "/" || r.URL.Path == "/graph")
}

func reads(r *http.Request) bool { return r.Method == http.MethodGet || r.Method == http.MethodHead }

// Handler serves the operators' console: its page, and its other files under /console/.
func Handler() http.Handler {
	return handler(func() file { return files()["/"] }, http.NotFoundHandler())
}

// ForTenants serves the tenants' console, and passes all other requests to next.
func ForTenants(next http.Handler) http.Handler { return handler(tenantPage, next) }

func handler(page func() file, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !Serves(r) {
			next.ServeHTTP(w, r)
			return
		}
		if target := withoutTrailingSlashes(r); target != "" {
			w.Header().Set("Location", target) // http.Redirect would make it absolute, and lose a proxy's prefix
			w.WriteHeader(http.StatusFound)
			return
		}
		f := files()[r.URL.Path]
		if ServesPage(r) {
			f = page()
		}
		for name, value := range headers {
			w.Header().Set(name, value)
		}
		w.Header().Set("Content-Type", f.contentType)
		text, tag := f.text, f.hash
		if f.compressed != nil && acceptsGzip(r) {
			w.Header().Set("Content-Encoding", "gzip")
			text, tag = f.compressed, tag+"-gzip"
			w.Header().Set("Content-Length", strconv.Itoa(len(text))) // ServeContent omits the length of encoded content
		}
		w.Header().Set("ETag", strconv.Quote(tag))
		http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(text))
	})
}

// withoutTrailingSlashes returns the relative URL of /graph if the browser asked for /graph/, where the page's relative
// URLs do not work. Otherwise it returns "". The write port has already cleaned r.URL.
func withoutTrailingSlashes(r *http.Request) string {
	asked, query, _ := strings.Cut(r.RequestURI, "?")
	slashes := len(asked) - len(strings.TrimRight(asked, "/"))
	if r.URL.Path != "/graph" || slashes == 0 {
		return ""
	}
	return strings.Repeat("../", slashes) + "graph?" + query
}

func acceptsGzip(r *http.Request) bool {
	for _, values := range r.Header.Values("Accept-Encoding") {
		for choice := range strings.SplitSeq(values, ",") {
			name, weight, _ := strings.Cut(strings.ReplaceAll(choice, " ", ""), ";")
			if strings.EqualFold(name, "gzip") {
				return strings.Trim(weight, "q=0.") != "" || weight == ""
			}
		}
	}
	return false
}
