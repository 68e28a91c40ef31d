package read

import (
	"github.com/prometheus/prometheus/model/labels"

	"github.com/muster-metrics/muster/proto/peerpb"
)

// MatchTypes maps the matcher types of requests to Prometheus' types.
var MatchTypes = map[peerpb.Matcher_Type]labels.MatchType{
	peerpb.Matcher_EQ:  labels.MatchEqual,
	peerpb.Matcher_NEQ: labels.MatchNotEqual,
	peerpb.Matcher_RE:  labels.MatchRegexp,
	peerpb.Matcher_NRE: labels.MatchNotRegexp,
}

// EncodeMatchers converts matchers for a request.
func EncodeMatchers(in []*labels.Matcher) []*peerpb.Matcher {
	out := make([]*peerpb.Matcher, 0, len(in))
	for _, m := range in {
		p := &peerpb.Matcher{Name: m.Name, Value: m.Value}
		for wire, typ := range MatchTypes {
			if typ == m.Type {
				p.Type = wire
			}
		}
		out = append(out, p)
	}
	return out
}
