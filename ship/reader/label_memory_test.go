package reader

import (
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"
)

func TestTheMemoryOfALabelLookupDoesNotGrowWithUnselectedValues(t *testing.T) {
	dir := t.TempDir()
	c := newTestCache(t, dir, ample)
	q := c.query(writeBlock(t, dir, 8000))
	q.Matchers = []*labels.Matcher{labels.MustNewMatcher(labels.MatchEqual, "__name__", "m0"), labels.MustNewMatcher(labels.MatchEqual, "foo", "bar")}
	var charged, peak int64
	q.Charge = func(bytes int64) error {
		charged += bytes
		peak = max(peak, charged)
		return nil
	}
	require.Len(t, c.labels(q, "bar"), 285)
	require.Less(t, peak, int64(512<<10), "a query reads 16 blocks at once")
}

func TestRepeatingAPatternDoesNotShowWhetherItMatches(t *testing.T) {
	dir := t.TempDir()
	c := newTestCache(t, dir, ample)
	q := c.query(writeBlock(t, dir, 8000))
	peakOf := func(pattern string) (peak int64) {
		var charged int64
		q.Charge = func(bytes int64) error {
			charged += bytes
			peak = max(peak, charged)
			return nil
		}
		q.Matchers = []*labels.Matcher{labels.MustNewMatcher(labels.MatchEqual, "__name__", "m0")}
		for range 200 {
			q.Matchers = append(q.Matchers, labels.MustNewMatcher(labels.MatchNotRegexp, "bar", pattern))
		}
		c.labels(q, "foo")
		return peak
	}
	require.InEpsilon(t, peakOf(".+.*"), peakOf("none.+"), 0.1)
}
