package budget

import (
	"github.com/prometheus/prometheus/model/labels"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// maxMatchers bounds what one read may ask a TSDB to intersect.
const maxMatchers = 1000

// ParseMatchers compiles the label matchers of a request whose protobuf messages name
// their types as the map does, and charges them to the account, which may be nil. Its errors are gRPC's
// InvalidArgument and ResourceExhausted.
func ParseMatchers[T ~int32, M interface {
	GetName() string
	GetValue() string
	GetType() T
}](account *Account, in []M, types map[T]labels.MatchType) ([]*labels.Matcher, error) {
	if len(in) > maxMatchers {
		return nil, status.Errorf(codes.InvalidArgument, "%d matchers: at most %d", len(in), maxMatchers)
	}
	out := make([]*labels.Matcher, 0, len(in))
	size, patterns := 0, Patterns{Account: account}
	for _, m := range in {
		if size += len(m.GetName()) + len(m.GetValue()); size > MaxExpression {
			return nil, status.Errorf(codes.InvalidArgument, "the matchers have more than %d bytes together: use shorter ones", MaxExpression)
		}
		typ, ok := types[m.GetType()]
		if !ok {
			return nil, status.Errorf(codes.InvalidArgument, "matcher of %q: unknown type %d", m.GetName(), m.GetType())
		}
		if typ == labels.MatchRegexp || typ == labels.MatchNotRegexp {
			if _, err := patterns.Add(m.GetValue()); err != nil {
				return nil, status.Error(codes.ResourceExhausted, err.Error())
			}
		}
		lm, err := labels.NewMatcher(typ, m.GetName(), m.GetValue())
		if err != nil {
			return nil, status.Errorf(codes.InvalidArgument, "matcher of %q: %v", m.GetName(), err)
		}
		out = append(out, lm)
	}
	return out, nil
}
