package links

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestALinkBreaksAndMends(t *testing.T) {
	times := strings.Repeat
	for name, c := range map[string]struct {
		rounds string // x is a round without a response
		broken bool
	}{
		"a short outage":           {times("x", 12), false},
		"an outage":                {times("x", 13), true},
		"just after an outage":     {times("x", 60) + times(".", 12), true},
		"after an outage":          {times("x", 60) + times(".", 13), false},
		"repeated pauses":          {times("xxxxx..........", 10), false},
		"packet loss":              {times("xx...", 6), true},
		"packet loss without load": {times("xx...", 6) + times("x.........", 20), true},
		"after packet loss":        {times("xx...", 6) + times(".", 60), false},
	} {
		var l link
		for _, round := range c.rounds {
			l.responded = round == '.'
			l.endRound()
		}
		require.Equal(t, c.broken, l.broken, name)
	}
}
