package layout_test

import (
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/ship/shiptest"
)

func TestUploadsAndAuditsHashADeletionAlike(t *testing.T) {
	selectors := [][]layout.Matcher{{{labels.MatchEqual, "a", "1"}, {labels.MatchNotRegexp, "b", "x.*"}}, {{labels.MatchEqual, "c", "2"}}}
	all := layout.Deletions{{ID: 1, Selectors: selectors, EndMs: shiptest.Hour, Final: 3}, {ID: 2, Selectors: selectors[1:], StartMs: 5, EndMs: shiptest.Hour, Final: 4}}
	set, err := all.Final()
	require.NoError(t, err)
	require.Equal(t, all, layout.DeletionsIn(set))
}
