// Package splitmeta encodes the records that assign remote write 1.0 metadata to the tenants of a shared sender, which
// is a sender whose requests split_tenant_label distributes.
//
// That metadata has no labels and arrives apart from the samples, possibly on another node. The sender's tenant
// therefore stores it under the sender's token, each tenant stores the metric names that the sender has written to it,
// and reads join both. The records are metadata entries with a reserved family name, so they are replicated, saved and
// deleted like other metadata. A record that a crash loses is stored again within ten minutes.
package splitmeta

import "strings"

// Reserved is the first byte of each record's family name, and separates its fields. Senders cannot use such names.
const Reserved = "\x00"

// A Kind distinguishes the entries of a tenant's metadata.
type Kind string

const (
	// Plain is metadata of the tenant itself.
	Plain Kind = ""
	// Described is metadata that a shared sender has sent.
	Described Kind = "d"
	// Written records that a shared sender has written a metric to the tenant.
	Written Kind = "w"
)

// A Sender identifies a shared sender by the tenant of its requests and the ID of its token, if it has one.
type Sender struct{ Tenant, Token string }

// AppendPrefix appends the text that precedes the family or metric name in the sender's records of a kind.
func (s Sender) AppendPrefix(b []byte, kind Kind) []byte {
	for _, field := range [...]string{"", string(kind), s.Tenant, s.Token} {
		b = append(append(b, field...), Reserved...)
	}
	return b
}

// Parse returns the kind, the sender and the family or metric name of a stored family name.
func Parse(family string) (kind Kind, from Sender, name string) {
	if !strings.HasPrefix(family, Reserved) {
		return Plain, Sender{}, family
	}
	fields := strings.SplitN(family, Reserved, 5)
	if len(fields) < 5 {
		return Plain, Sender{}, family
	}
	return Kind(fields[1]), Sender{fields[2], fields[3]}, fields[4]
}

// SeriesSuffixes lists, by metric type, the suffixes that turn the name of a family into the names of its series.
// See https://prometheus.io/docs/specs/om/open_metrics_spec/#suffixes.
var SeriesSuffixes = map[string][]string{
	"counter":        {"_total"},
	"histogram":      {"_bucket", "_count", "_sum"},
	"gaugehistogram": {"_bucket", "_gcount", "_gsum", "_count", "_sum"},
	"summary":        {"_count", "_sum"},
	"info":           {"_info"},
}
