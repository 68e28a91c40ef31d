package gateway

import (
	"fmt"
	"slices"
	"strings"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/muster-metrics/muster/proto/field"
	"github.com/muster-metrics/muster/proto/storepb"
)

// Selection selects series of one tenant.
type Selection struct {
	Tenant Tenant
	// MinTime and MaxTime are inclusive Unix milliseconds. Chunks may reach beyond them.
	MinTime, MaxTime int64
	// Matchers apply to the labels as the tenant wrote them.
	Matchers []*labels.Matcher
	// Limit, if positive, is the number of results that the caller needs, in sort order. A read may
	// return more.
	Limit int
	// Charge reserves memory in bytes, or releases it if the number is negative. An error ends the
	// read, which returns an error that wraps it.
	Charge func(bytes int64) error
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

// minTime returns the start of the time range to request.
func (s Selection) minTime() int64 {
	if s.Tenant.NotBefore != 0 {
		return max(s.MinTime, s.Tenant.NotBefore)
	}
	return s.MinTime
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

// Protobuf field numbers in Thanos' package hintspb. They are the same for all three methods.
const hintBlockMatchers, hintQueriedBlocks = 1, 1

// hints returns request hints of the named message type that select the tenant's blocks. The
// matcher for the tenant is not enough: in a block without the external label, a gateway applies it
// to the labels of the series, which any sender can choose.
func (t Tenant) hints(message string) *anypb.Any {
	ms := t.matchers(nil)
	if t.NotBefore != 0 {
		ms = append(ms, &storepb.LabelMatcher{Type: storepb.LabelMatcher_RE, Name: "__block_id", Value: createdSince(t.NotBefore)})
	}
	if !t.AllClusters {
		ms = append(ms, &storepb.LabelMatcher{Type: storepb.LabelMatcher_NRE, Name: t.ReplicaLabel, Value: otherClusterIDs(t.Cluster)})
	}
	out := &anypb.Any{TypeUrl: "type.googleapis.com/hintspb." + message}
	for _, m := range ms {
		encoded, _ := m.MarshalVT() // encoding a matcher cannot fail
		out.Value = field.AppendBytes(out.Value, hintBlockMatchers, encoded)
	}
	return out
}

// hexDigits are the characters of a cluster ID.
const hexDigits = "0123456789abcdef"

// excludes reports whether a block with this value of the replica label belongs to another cluster
// and is not read.
func (t Tenant) excludes(replica string) bool {
	return !t.AllClusters && replica != t.Cluster && len(replica) == len(t.Cluster) && strings.Trim(replica, hexDigits) == ""
}

// otherClusterIDs returns a regular expression for all cluster IDs except one. It has one
// alternative for each position of the first difference.
func otherClusterIDs(own string) string {
	var others []string
	for i := range len(own) {
		others = append(others, fmt.Sprintf("%s[%s][0-9a-f]{%d}", own[:i], strings.Replace(hexDigits, own[i:i+1], "", 1), len(own)-i-1))
	}
	return strings.Join(others, "|")
}

// createdSince returns a regular expression for the ULIDs that were created at or after a time in
// Unix milliseconds. The first ten characters of a ULID are its time, in sort order.
func createdSince(ms int64) string {
	var id ulid.ULID
	_ = id.SetTime(min(uint64(max(ms, 0)), ulid.MaxTime())) // SetTime fails only above MaxTime
	first := id.String()[:10]
	prefixes := []string{first}
	for i := range len(first) {
		if later := ulid.Encoding[strings.IndexByte(ulid.Encoding, first[i])+1:]; later != "" {
			prefixes = append(prefixes, first[:i]+"["+later+"]")
		}
	}
	return "(?:" + strings.Join(prefixes, "|") + ").*"
}
