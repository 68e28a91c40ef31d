// Package redact removes secrets from errors and log lines. Outside services and their clients quote URLs, headers and
// configuration values in their errors, which reach tenants, the status and the log.
//
// A secret is recognized in two ways: by its form, such as the signature in a URL, and by its value, which comes from
// the configuration. Each client of an outside service passes its errors through Error or Secrets.Error.
package redact

import (
	"cmp"
	"errors"
	"regexp"
	"slices"
	"strings"
)

// mask replaces a secret, as in url.URL.Redacted.
const mask = "xxxxx"

// forms match the secrets whose values are unknown. The first group precedes the secret, and the second follows it.
var forms = []*regexp.Regexp{
	// the user and password in a URL
	regexp.MustCompile(`(://)[^\s"/]+(@)`),
	// a URL parameter, or a part of a connection string
	regexp.MustCompile(`(?i)((?:[?&;]|\\u0026)[\w.-]*(?:sig|signature|token|key|secret|password|credential)=)[^\s&;"'<\\]+()`),
	// an HTTP header
	regexp.MustCompile(`(?i)(\bauthorization\W{1,4}(?:bearer|basic|sharedkey) |\bx-[\w-]*(?:token|key)"?[:=] ?\[?"?)[\w.~+/=:-]{8,}()`),
	// the response of an OAuth server, or an echo of the request to it
	regexp.MustCompile(`(\b(?:(?:access|refresh|id)_token|client_secret|assertion)(?:=|\\?": ?\\?"))[^\s&"\\]+()`),
	// the last part of muster's own tokens
	regexp.MustCompile(`(\b(?:MUSTER1\.[\w-]+|MUSTERT1)\.[\w-]+\.)[\w-]+()`),
}

// Secrets holds the values to remove. The zero value recognizes secrets only by their form.
type Secrets []string

// Text returns a text without the secrets that have a recognizable form.
func Text(text string) string { return Secrets(nil).Text(text) }

// Error returns an error without the secrets that have a recognizable form.
func Error(err error) error { return Secrets(nil).Error(err) }

// Text returns a text without secrets.
func (s Secrets) Text(text string) string {
	longestFirst := slices.SortedFunc(slices.Values(s), func(a, b string) int { return cmp.Compare(len(b), len(a)) })
	for _, secret := range longestFirst {
		if secret != "" && strings.Contains(text, secret) {
			text = hide(text, secret)
		}
	}
	for _, form := range forms {
		text = form.ReplaceAllString(text, "${1}"+mask+"${2}")
	}
	return text
}

// minUniqueBytes is the length from which a secret is unlikely to be part of another word.
const minUniqueBytes = 8

// hide masks a secret. A short secret counts only as a whole word, so that error codes stay recognizable.
func hide(text, secret string) string {
	var out strings.Builder
	for {
		before, after, found := strings.Cut(text, secret)
		out.WriteString(before)
		if !found {
			return out.String()
		}
		done := out.String()
		isInWord := (done != "" && isAlphanumeric(done[len(done)-1])) || (after != "" && isAlphanumeric(after[0]))
		if len(secret) < minUniqueBytes && isInWord {
			out.WriteString(secret)
		} else {
			out.WriteString(mask)
		}
		text = after
	}
}

func isAlphanumeric(b byte) bool {
	return '0' <= b && b <= '9' || 'a' <= b && b <= 'z' || 'A' <= b && b <= 'Z'
}

// Error returns an error whose text has no secrets, and which wraps err. It returns err itself if that has none.
func (s Secrets) Error(err error) error {
	if err == nil {
		return nil
	}
	if text := s.Text(err.Error()); text != err.Error() {
		return &redactedError{text, err}
	}
	return err
}

type redactedError struct {
	text  string
	cause error
}

func (e *redactedError) Error() string { return e.text }
func (e *redactedError) Unwrap() error { return e.cause }

// Original undoes Error, for libraries that test an error's type without unwrapping it. The result must not be printed.
func Original(err error) error {
	if redacted, ok := errors.AsType[*redactedError](err); ok {
		return redacted.cause
	}
	return err
}
