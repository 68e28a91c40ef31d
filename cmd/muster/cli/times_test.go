package cli

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/urfave/cli/v2"
)

func TestAllCommandsWarnOfTheSameTimes(t *testing.T) {
	inRange := func(c *cli.Context) error {
		_, err := importRange(c)
		return err
	}
	inQuery := func(c *cli.Context) error {
		_, err := queryRequest(c, "up")
		return err
	}
	for command, parse := range map[string]func(*cli.Context) error{
		"tenant export a dir --start": inRange, "bucket import dir --end": inRange, "rules backfill --start": inRange,
		"query up --time": inQuery, "query up --start": inQuery,
	} {
		warnings := func(value string) string {
			return parsed(t, append(strings.Fields(command), value), func(c *cli.Context) { require.NoError(t, parse(c)) })
		}
		require.Contains(t, warnings("20270102"), "20270102 is the Unix time 1970-08-23T14:35:02Z: write a date", command)
		require.Contains(t, warnings("now-1y6m"), "now-1y6m: 1y6m ends in minutes, not months; for months, write 545d", command)
		for _, ordinary := range []string{"2027-01-02", "now-5m", "now-30m", "now-1y", "1600000000", "1600000000000", "0"} {
			require.Empty(t, warnings(ordinary), command)
		}
	}
}

func TestADeletionRefusesACompactDateAndWarnsOfMonths(t *testing.T) {
	deletion := func(end string) (warnings string, err error) {
		warnings = parsed(t, []string{"series", "delete", "up", "--end", end}, func(c *cli.Context) { _, err = deletionForm(c) })
		return warnings, err
	}
	warnings, err := deletion("20270102")
	require.ErrorContains(t, err, "--end 20270102 is the Unix time 1970")
	require.Empty(t, warnings)
	warnings, err = deletion("now-6m")
	require.NoError(t, err)
	require.Equal(t, "warning: --end now-6m: 6m is in minutes, not months; for months, write 180d\n", warnings)
}

func TestEventsAcceptTheTimesOfOtherCommands(t *testing.T) {
	for since, want := range map[string]bool{"2027-01-02": true, "now-1h": true, "1600000000": true, "24h": false, "0": false, "20270102": false} {
		require.Empty(t, parsed(t, []string{"cluster", "events", "--since", since}, func(c *cli.Context) {
			_, isTime := sinceTime(c)
			require.Equal(t, want, isTime, since)
		}))
	}
}

func TestFlagsWithADurationWarnOfMonths(t *testing.T) {
	for command, suspect := range map[string]string{
		"token create --ttl": "6m", "token create --expires": "1y6m", "cert issue n --ttl": "18m", "tenant metrics a --unused": "3m",
		"cluster events --since": "1y6m", "cluster verify --compare": "1m15d", "query up --step": "1y6m", "top --interval": "1y6m",
		"tenant export a dir --max-block-duration": "1y6m", "cluster join n1:1 --timeout": "1y6m",
	} {
		warnings := func(value string) string {
			return parsed(t, append(strings.Fields(command), value), func(*cli.Context) {})
		}
		require.Contains(t, warnings(suspect), "in minutes, not months", command)
		for _, ordinary := range []string{"10m", "15m", "1h30m", "90d", "1y"} {
			require.NotContains(t, warnings(ordinary), "months", command)
		}
	}
}
