// Package cause defines the codes that accompany the API's errors and warnings. Clients base their decisions on the codes,
// so that a message can be reworded. A code keeps its meaning in every release, and clients must tolerate unknown codes.
package cause

import (
	"cmp"
	"errors"
	"net/http"
	"slices"
	"strings"

	"github.com/muster-metrics/muster/tsdb/budget"
)

// Code identifies the cause of an error or warning.
type Code string

// Other is the cause of a message that has no specific code. It shows that the node sends codes.
const Other Code = "other"

// Causes of a failed query or request. Incomplete and its details are also causes of a partial result.
const (
	Incomplete          Code = "incomplete"
	NodesSilent         Code = "nodes_silent" // a detail of Incomplete
	NoCluster           Code = "no_cluster"   // a detail of Incomplete
	QueryMemory         Code = "query_memory"
	MemoryBusy          Code = "memory_busy" // other queries use the memory
	CancelledByTenant   Code = "cancelled_by_tenant"
	CancelledByOperator Code = "cancelled_by_operator"
	NoToken             Code = "no_token"
	NoCertificate       Code = "no_certificate"
	Untrusted           Code = "untrusted" // the client is outside trusted_networks, or uses a foreign host name
	TenantNotCovered    Code = "tenant_not_covered"
	NodeRemoved         Code = "node_removed"
)

// Causes of a query's warnings about samples that no longer exist, or whose values are uncertain.
const (
	PowerFailure      Code = "power_failure"
	AcceptedLoss      Code = "accepted_loss"
	LostBeforeUpload  Code = "lost_before_upload"
	DiscardedBlocks   Code = "discarded_blocks"
	LostTenant        Code = "lost_tenant"
	ConflictingValues Code = "conflicting_values"
	LabelsNotIgnored  Code = "labels_not_ignored"
)

// Causes of a query's warnings about samples that may be in the bucket, but were not read. BucketUnread accompanies an
// info message: the cluster is configured not to read its bucket.
const (
	BucketUnread     Code = "bucket_unread"
	DroppedBlocks    Code = "dropped_blocks"
	UploadsNotLoaded Code = "uploads_not_loaded"
	UnknownBlocks    Code = "unknown_blocks"
	MissingBlock     Code = "missing_block"
	DamagedBlock     Code = "damaged_block"
	OtherCluster     Code = "other_cluster"
	FormerTenant     Code = "former_tenant"
	OnlyDownsampled  Code = "only_downsampled"
	AmbiguousLabel   Code = "ambiguous_label"
)

// Causes of a rule group's delay or unknown state.
const (
	AlertsHeld     Code = "alerts_held"
	RecordingWaits Code = "recording_waits"
	OwnerUnknown   Code = "owner_unknown"
)

// Set holds the causes of one response or message.
type Set []Code

// Has reports whether the set contains a code.
func (s Set) Has(c Code) bool { return slices.Contains(s, c) }

// Header lists a response's causes, separated by commas.
const Header = "Muster-Causes"

// none is the header's value for an empty set, because proxies may drop an empty header.
const none = "none"

// Write sets the header.
func (s Set) Write(h http.Header) {
	texts := make([]string, len(s))
	for i, c := range s {
		texts[i] = string(c)
	}
	slices.Sort(texts)
	h.Set(Header, cmp.Or(strings.Join(slices.Compact(texts), ","), none))
}

// Read returns the causes in the header.
func Read(h http.Header) (s Set) {
	for text := range strings.SplitSeq(strings.Join(h.Values(Header), ","), ",") {
		if text = strings.TrimSpace(text); text != "" && text != none {
			s = append(s, Code(text))
		}
	}
	return s
}

// codedError is an error with its causes.
type codedError struct {
	error
	causes Set
}

func (e codedError) Unwrap() error { return e.error }

// Wrap attaches causes to an error, and keeps its text.
func Wrap(err error, causes ...Code) error { return codedError{err, causes} }

// Of returns the causes of an error. The result is never empty.
func Of(err error) Set {
	if coded, ok := errors.AsType[codedError](err); ok {
		return coded.causes
	}
	if errors.Is(err, budget.ErrBusy) {
		return Set{MemoryBusy}
	}
	if errors.Is(err, budget.ErrMemory) {
		return Set{QueryMemory}
	}
	return Set{Other}
}
