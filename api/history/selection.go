package history

import (
	"slices"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"

	"github.com/muster-metrics/muster/proto/storepb"
	"github.com/muster-metrics/muster/tsdb/deleted"
)

// Tenant identifies a tenant's blocks in the bucket.
type Tenant struct {
	ID string
	// Label and ReplicaLabel are the names of the external labels that uploads add.
	Label, ReplicaLabel string
	// Cluster is the replica label's value on the blocks that this cluster builds.
	Cluster string
	// NotBefore hides the samples and blocks that are older than this time in Unix milliseconds and may
	// belong to a deleted tenant with the same ID. 0 hides nothing.
	NotBefore int64

	incarnation uint64
}

// Selection selects series in the blocks of a plan. The read records its findings in the plan.
type Selection struct {
	*Plan
	// Matchers apply to the labels as the tenant wrote them.
	Matchers []*labels.Matcher
	// Deleted holds the samples to leave out.
	Deleted deleted.Set
	// Limit, if positive, is the number of results that the caller needs, in sort order. A read may
	// return more.
	Limit int
	// Charge reserves memory in bytes, or releases it if the number is negative. An error ends the
	// read, which returns an error that wraps it.
	Charge func(bytes int64) error
	// Failures is shared by the reads of one query.
	Failures *Failures
	// Keep, if set, returns the chunks that Series stores in place of the received chunks, and whether
	// their data is in the heap. The calls are not concurrent.
	Keep func(received []Chunk) (kept []Chunk, inHeap bool)
	// WroteAs reports whether the tenant wrote the series ls with the label name, and without the
	// label original. Such a label looks as if an upload had renamed it.
	WroteAs func(original, name string, ls labels.Labels) bool
}

// anyName matches every series. A gateway returns no series unless some matcher applies to a label
// that is not external, and it lists labels without regard to time.
var anyName = labels.MustNewMatcher(labels.MatchRegexp, model.MetricNameLabel, ".*")

var matchTypes = map[labels.MatchType]storepb.LabelMatcher_Type{
	labels.MatchEqual:     storepb.LabelMatcher_EQ,
	labels.MatchNotEqual:  storepb.LabelMatcher_NEQ,
	labels.MatchRegexp:    storepb.LabelMatcher_RE,
	labels.MatchNotRegexp: storepb.LabelMatcher_NRE,
}

// matchers returns a request's matchers: the tenant's ID, and matchers on the labels in the blocks.
func (t Tenant) matchers(ms []*labels.Matcher) []*storepb.LabelMatcher {
	out := []*storepb.LabelMatcher{{Name: t.Label, Value: t.ID}}
	for _, m := range ms {
		out = append(out, &storepb.LabelMatcher{Type: matchTypes[m.Type], Name: m.Name, Value: m.Value})
	}
	return out
}

// withName returns the matchers with at least one matcher on the metric name.
func withName(ms []*labels.Matcher) []*labels.Matcher {
	if slices.ContainsFunc(ms, func(m *labels.Matcher) bool { return m.Name == model.MetricNameLabel }) {
		return ms
	}
	return append(slices.Clone(ms), anyName)
}
