package e2e

import (
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"
)

// These patterns find the expressions in the table of alerts in send.md.
const (
	cronAlertRow   = "never ran . `(.*?)`"
	silentAlertRow = "gone silent.*? `(.*?)`"
)

func TestTheManualsAlertsFireOnlyForSilentSenders(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := slottedBed(t, 1, 1, fewSlots)
		b.cli(0, wordsOf("tenant create team-a --out-of-order-window 2d")...)
		section := sectionOf(t, "docs/send.md", "From a script")
		firing := func(row string) map[string]float64 { return b.query(0, "-t", "team-a", matchIn(t, section, row)) }
		send := func(age time.Duration, pairs ...string) {
			b.write(0, "team-a", sample{labels.FromStrings(pairs...), time.Now().Add(-age).UnixMilli(), 1})
		}
		require.Len(t, firing(cronAlertRow), 1, "the job has never run")
		send(27*time.Hour, "__name__", "backup_last_success_seconds", "job", "backup")
		require.Len(t, firing(cronAlertRow), 1, "the job has missed a day")
		send(25*time.Hour, "__name__", "backup_last_success_seconds", "job", "backup")
		require.Empty(t, firing(cronAlertRow))

		send(time.Hour, "__name__", "up", "instance", "silent")
		send(time.Minute, "__name__", "up", "instance", "working")
		require.Equal(t, map[string]float64{`{instance="silent"}`: 1}, firing(silentAlertRow))
		send(0, "__name__", "up", "instance", "silent")
		require.Empty(t, firing(silentAlertRow))
	})
}
