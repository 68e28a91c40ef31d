package e2e

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestANodeThatGrowsBeforeItHasSamplesToleratesAFailure(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := slottedBed(t, 1, 1, fewSlots)
		for i := 1; i < 3; i++ {
			b.add()
			b.start(i)
			b.join(i, strings.TrimSpace(b.cli(0, "token", "create", "--role", "node")), 0)
		}
		b.cli(0, wordsOf("ring set default --replication-factor 3")...)
		time.Sleep(time.Minute)
		b.write(0, "team-a", batch("up", 10, time.Now().UnixMilli())...)
		awaitTolerance(b, 0)
		b.stop(0)
		require.EqualValues(t, 10, b.query(1, "-t", "team-a", "count(up)")["{}"])
	})
}
