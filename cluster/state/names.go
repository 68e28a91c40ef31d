package state

import (
	"net"
	"path"
	"regexp"
	"strconv"
	"strings"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

var (
	nodeName  = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]{0,62}$`)
	labelName = regexp.MustCompile(`^[A-Za-z_][A-Za-z0-9_]{0,127}$`)
	clusterID = regexp.MustCompile(`^[0-9a-f]{32}$`)
)

// ValidTenantID reports whether id matches [A-Za-z0-9][A-Za-z0-9._:@=+-]{0,127}.
func ValidTenantID(id string) bool {
	if id == "" || len(id) > 128 {
		return false
	}
	for i := range len(id) {
		c := id[i]
		switch {
		case 'a' <= c && c <= 'z', 'A' <= c && c <= 'Z', '0' <= c && c <= '9':
		case i > 0 && strings.IndexByte("._:@=+-", c) >= 0:
		default:
			return false
		}
	}
	return true
}

// ValidName reports whether name is valid for a node, ring, zone, cluster or token: at most 63
// letters, digits, dots, underscores and hyphens, starting with a letter or digit.
func ValidName(name string) bool { return nodeName.MatchString(name) }

func checkName(field, what, name string) *clusterpb.Refusal {
	if ValidName(name) {
		return nil
	}
	return Invalid(field, "%s %s: want letters, digits, '.', '_' or '-', at most 63, beginning with a letter or a digit", what, Quote(name))
}

func checkTenantID(field, id string) *clusterpb.Refusal {
	if ValidTenantID(id) {
		return nil
	}
	return Invalid(field, "tenant %s: want letters, digits and ._:@=+-, at most 128, beginning with a letter or a digit", Quote(id))
}

// CheckAddress checks that an address is host:port. "" passes if it is not required.
func CheckAddress(field, address string, required bool) *clusterpb.Refusal {
	if address == "" && !required {
		return nil
	}
	host, port, err := net.SplitHostPort(address)
	n, numErr := strconv.ParseUint(port, 10, 16)
	if err != nil || numErr != nil || n == 0 || len(address) > 255 || !hostLike(host) {
		return Invalid(field, "%s %s: want host:port with a port from 1 to 65535", field, Quote(address))
	}
	return nil
}

// hostLike reports whether host is non-empty and free of spaces, control characters and delimiters.
// It does not resolve names.
func hostLike(host string) bool {
	for i := range len(host) {
		if c := host[i]; c <= ' ' || c >= 0x7f || strings.IndexByte(`/\"'<>@?#`, c) >= 0 {
			return false
		}
	}
	return host != ""
}

func checkBytes(field string, b []byte, want int) *clusterpb.Refusal {
	if len(b) != want {
		return Invalid(field, "%s has %d bytes: want %d", field, len(b), want)
	}
	return nil
}

// checkPattern checks a tenant id or a pattern of path.Match.
func checkPattern(field, pattern string) *clusterpb.Refusal {
	if literalPrefixLen(pattern) == len(pattern) {
		return checkTenantID(field, pattern)
	}
	if len(pattern) > 128 {
		return Invalid(field, "pattern %s is longer than 128 bytes", Quote(pattern))
	}
	for i := range len(pattern) {
		if c := pattern[i]; c <= ' ' || c >= 0x7f || c == '/' {
			return Invalid(field, "pattern %s: no tenant id has the byte %#x", Quote(pattern), c)
		}
	}
	if _, err := path.Match(pattern, "x"); err != nil {
		return Invalid(field, "pattern %s: %v; see Go's path.Match", Quote(pattern), err)
	}
	return nil
}

// Truncate shortens s to the given number of bytes and drops invalid UTF-8, so that it can be
// stored and shown.
func Truncate(s string, most int) string {
	if len(s) > most {
		s = s[:most]
	}
	return strings.ToValidUTF8(s, "")
}
