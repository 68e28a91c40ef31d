package admin

import (
	"net/http"
	"net/url"
	"strings"
)

// nextStep suggests a CLI command for an error response that has no advice of its own. The exists
// argument is true if the object named in the URL path exists.
func nextStep(r *http.Request, code int, exists bool) string {
	list, one := commandsFor(r.URL.EscapedPath())
	switch {
	case r.URL.Path == "/api/v1/certificates" && code == http.StatusNotFound: // the tenant in the request body was not found
		return "`muster tenant list` shows what exists"
	case r.URL.Path == "/api/v1/cluster/join" && code == http.StatusConflict:
		return "fix the problem, then join again with the same token"
	case strings.HasPrefix(r.URL.Path, "/api/v1/cluster/members/") && code == http.StatusConflict:
		return "`muster cluster status` shows the current state"
	case list == "":
		return ""
	case code == http.StatusNotFound, code == http.StatusPreconditionFailed && !exists:
		return "`" + list + "` shows what exists"
	case code == http.StatusPreconditionFailed:
		return "check the current version: `" + one + "`"
	case code == http.StatusConflict:
		return "`" + one + "` shows the current state"
	default:
		return ""
	}
}

// commandsFor returns two commands for an API path: one that lists objects of that kind, and one
// that shows the specific object.
func commandsFor(path string) (list, one string) {
	rest, _ := strings.CutPrefix(path, "/api/v1/")
	words := strings.Split(rest, "/")
	for i, w := range words {
		if text, err := url.PathUnescape(w); err == nil && shellSafe(text) {
			words[i] = text
		} else {
			words[i] = "'…'"
		}
	}
	words = append(words, "", "", "")
	switch words[0] {
	case "tenants", "imports", "erasures":
		if words[2] == "tokens" && words[3] != "" {
			return "muster tenant token list " + words[1], "muster tenant token list " + words[1]
		}
		if words[2] == "series-deletions" && words[3] != "" {
			return "muster series deletions", "muster series deletions --tenant " + words[1]
		}
		if words[2] == "series-deletions" || words[2] == "admin" {
			return "muster tenant list", "muster series deletions --tenant " + words[1]
		}
		if words[2] == "rules" {
			return "muster rules list --tenant " + words[1], "muster rules list --tenant " + words[1]
		}
		if words[2] == "undelete" {
			return "muster tenant list --deleted", "muster tenant show " + words[1]
		}
		return "muster tenant list", "muster tenant show " + words[1]
	case "rings":
		return "muster ring list", "muster ring show " + words[1]
	case "settings":
		return "muster settings show", "muster settings show"
	case "queries":
		return "muster cluster queries", "muster cluster queries"
	case "tokens":
		return "muster token list", "muster token list"
	case "certificates":
		return "muster cert show", "muster cert show"
	case "snapshot":
		return "muster cluster status", "muster snapshot inspect FILE"
	case "cluster":
		if words[1] == "members" {
			return "muster cluster members", "muster cluster members"
		}
		return "muster cluster members", "muster cluster status"
	}
	return "", ""
}

// shellSafe reports whether a word can be pasted into a shell without quotes.
func shellSafe(word string) bool {
	return strings.IndexFunc(word, func(c rune) bool {
		return (c < 'a' || c > 'z') && (c < 'A' || c > 'Z') && (c < '0' || c > '9') && !strings.ContainsRune("._:@=+-", c)
	}) < 0
}
