package promtext

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestAnExemplarsLabelsAreUnescapedLikeThoseOfItsSeries(t *testing.T) {
	got := convert(t, `files_total{dir="C:\\tmp\n\"a\""} 1 # {dir="C:\\tmp\n\"a\""} 1`+"\n# EOF\n")
	require.Equal(t, []string{
		`{__name__="files_total", dir="C:\\tmp\n\"a\""} 1 1800000000000`,
		`exemplar {dir="C:\\tmp\n\"a\""} 1 1800000000000`,
	}, got)
}
