package reports

import (
	"net/url"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/api/clusterstatus"
	"github.com/muster-metrics/muster/cluster/fanout"
	"github.com/muster-metrics/muster/cluster/repair"
)

func TestPeriodsToCompare(t *testing.T) {
	for query, wrong := range map[string]string{
		"from_ms=0&to_ms=60000":               "",
		"from_ms=60000&to_ms=60000":           "",
		"":                                    "from_ms",
		"from_ms=0":                           "to_ms",
		"from_ms=-1&to_ms=5":                  "from_ms",
		"from_ms=now&to_ms=5":                 "from_ms",
		"from_ms=5&to_ms=4":                   "to_ms",
		"from_ms=0&to_ms=86400001":            "to_ms",
		"from_ms=0&to_ms=9223372036854775807": "to_ms",
	} {
		q, err := url.ParseQuery(query)
		require.NoError(t, err)
		_, err = periodOf(q)
		if wrong == "" {
			require.NoError(t, err, query)
		} else {
			require.ErrorContains(t, err, wrong, query)
		}
	}
}

// A store with missing samples differs from every other replica, but the report lists the
// difference once.
func TestDifferencesAreNamedOnce(t *testing.T) {
	lacks := func(other string, from int64, samples uint64) repair.Difference {
		return repair.Difference{Tenant: "a", Other: other, From: from, To: from + 60_000, Samples: samples}
	}
	got := mergeDifferences([]fanout.Response[memberDifferences]{
		{Node: "n1", Body: memberDifferences{Error: "n4: connection refused"}},
		{Node: "n3", Body: memberDifferences{Found: []repair.Difference{lacks("n1", 60_000, 1), lacks("n1", 240_000, 5), lacks("n2", 60_000, 2)}}},
	}, []string{"n4"})
	require.Equal(t, clusterstatus.Differences{
		Differences: []clusterstatus.Difference{
			{Node: "n3", Tenant: "a", From: "1970-01-01T00:01:00Z", To: "1970-01-01T00:02:00Z", Samples: 2, Others: []string{"n1", "n2"}},
			{Node: "n3", Tenant: "a", From: "1970-01-01T00:04:00Z", To: "1970-01-01T00:05:00Z", Samples: 5, Others: []string{"n1"}},
		},
		Incomplete: []string{"n4 did not respond", "n1 did not finish the comparison: n4: connection refused"},
	}, got)
}
