package state

import (
	"fmt"
	"strings"
	"unicode/utf8"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// A bound token has labels or a selector. It reads only the matching series, and sets its labels on written series.

// Each node keeps up to 1,000 bindings per tenant in memory, and parses a selector for each read.
const (
	maxTokenLabels  = 16
	maxBindingBytes = 4096
)

// IsBound reports whether a tenant token, which may be nil, has labels or a selector.
func IsBound(t *clusterpb.TenantToken) bool { return len(t.GetLabels()) > 0 || t.GetMatch() != "" }

// TokenLabels returns the values of a tenant token's labels by name.
func TokenLabels(t *clusterpb.TenantToken) map[string]string {
	values := map[string]string{}
	for _, l := range t.GetLabels() {
		values[l.GetName()] = l.GetValue()
	}
	return values
}

// bindingText returns the part of an event that describes a token's binding, or "".
func bindingText(t *clusterpb.TenantToken) (text string) {
	for _, l := range t.GetLabels() {
		text += fmt.Sprintf(", label %s=%s", l.GetName(), Quote(l.GetValue()))
	}
	if t.GetMatch() != "" {
		text += ", match " + Quote(t.GetMatch())
	}
	return text
}

// checkBinding validates a token's labels and access. It does not parse the selector, because the parser may change
// between releases.
func checkBinding(t *clusterpb.TenantToken) *clusterpb.Refusal {
	size := len(t.GetMatch())
	previous := ""
	for _, l := range t.GetLabels() {
		name, value := l.GetName(), l.GetValue()
		switch {
		case name == "" || value == "" || strings.HasPrefix(name, "__") || !utf8.ValidString(name) || !utf8.ValidString(value):
			return Invalid("labels", "invalid label %s: want a name that does not start with __, and a value", Quote(name+"="+value))
		case name <= previous:
			return Invalid("labels", "the labels must be distinct and sorted by name")
		}
		previous = name
		size += len(name) + len(value)
	}
	switch {
	case len(t.GetLabels()) > maxTokenLabels:
		return Invalid("labels", "a token can have at most %d labels", maxTokenLabels)
	case size > maxBindingBytes:
		return Invalid("match", "a token's selector and labels can have at most %d bytes", maxBindingBytes)
	case t.GetMatch() != "" && t.GetAccess() != clusterpb.TokenAccess_ACCESS_READ:
		return Invalid("match", "a selector restricts only reads: add --access read, or use --label")
	case IsBound(t) && TokenChangesRules(t):
		return Invalid("labels", "a token with labels cannot have the access rules, because rules read all series of the tenant")
	}
	return nil
}
