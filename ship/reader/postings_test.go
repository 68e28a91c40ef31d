package reader

import (
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/stretchr/testify/require"
)

// A method that fetchingIndex inherits could read pages that were never fetched. Here it panics, because the embedded
// reader is nil.
func TestPrometheusCallsOnlyTheIndexMethodsThatFetch(t *testing.T) {
	var all []*labels.Matcher
	for _, kind := range []labels.MatchType{labels.MatchEqual, labels.MatchNotEqual, labels.MatchRegexp, labels.MatchNotRegexp} {
		for _, value := range []string{"", ".*", ".+", "bar", "bar|baz", "bar|", "ba.*", ".*r", "ba.|", "(?i)bar"} {
			all = append(all, labels.MustNewMatcher(kind, "foo", value))
		}
	}
	dir := t.TempDir()
	c := newTestCache(t, dir, ample)
	q := c.query(writeBlock(t, dir, 20))
	check := func(ms ...*labels.Matcher) {
		err := c.run(t.Context(), q, func(r *read) error {
			_, err := promtsdb.PostingsForMatchers(t.Context(), &fetchingIndex{read: r}, ms...)
			return err
		})
		require.NoError(t, err, "%v: does fetchingIndex need another method?", ms)
	}
	for _, m := range all {
		check(m)
		check(m, labels.MustNewMatcher(labels.MatchEqual, "__name__", "m1"))
		for _, other := range all {
			check(m, other)
		}
	}
}
