package budget

import (
	"github.com/prometheus/prometheus/model/labels"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// MaxExpression is the maximum length of a request's expressions or matchers in bytes. It is high
// because dashboards can put thousands of values into one selector.
const MaxExpression = 256 << 10

// maxMatchers is the maximum number of matchers in one read, each of which the TSDB must intersect.
const maxMatchers = 1000

// ParseMatchers compiles the protobuf label matchers of a request, and charges their memory to the
// account, which may be nil. The types map converts protobuf matcher types to Prometheus' types.
// Errors have the gRPC code InvalidArgument or ResourceExhausted.
func ParseMatchers[T ~int32, M interface {
	GetName() string
	GetValue() string
	GetType() T
}](account *Account, in []M, types map[T]labels.MatchType) ([]*labels.Matcher, error) {
	if len(in) > maxMatchers {
		return nil, status.Errorf(codes.InvalidArgument, "too many matchers: got %d, the limit is %d", len(in), maxMatchers)
	}
	out := make([]*labels.Matcher, 0, len(in))
	size, patterns := 0, Patterns{Account: account}
	for _, m := range in {
		if size += len(m.GetName()) + len(m.GetValue()); size > MaxExpression {
			return nil, status.Errorf(codes.InvalidArgument, "the matchers total more than %d bytes: use shorter matchers", MaxExpression)
		}
		typ, ok := types[m.GetType()]
		if !ok {
			return nil, status.Errorf(codes.InvalidArgument, "matcher for label %q: unknown type %d", m.GetName(), m.GetType())
		}
		if typ == labels.MatchRegexp || typ == labels.MatchNotRegexp {
			if _, err := patterns.Add(m.GetValue()); err != nil {
				return nil, memoryStatus(err)
			}
		}
		lm, err := labels.NewMatcher(typ, m.GetName(), m.GetValue())
		if err != nil {
			return nil, status.Errorf(codes.InvalidArgument, "matcher for label %q: %v", m.GetName(), err)
		}
		out = append(out, lm)
	}
	return out, nil
}
