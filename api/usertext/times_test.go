package usertext

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestNumbersThatAreProbablyDatesGetAWarning(t *testing.T) {
	now := time.Date(2027, 1, 4, 12, 0, 0, 0, time.UTC)
	require.EqualError(t, CheckTime("20270102", now, Short), "20270102 is the Unix time 1970-08-23T14:35:02Z: write a date such as 2026-12-20")
	for _, text := range []string{"2027", "202701", "270102", "2027.01", " 20270102 ", "2027010215", "202701021504", "20270102150405", "1799000", "now-1y6m"} {
		require.Error(t, CheckTime(text, now, Short), text)
	}
	for _, text := range []string{"0", "1799000000", "1799000000.5", "1799000000000", "1e9", "2027-01-02", "1970-01-01", "now", "now-6m", "now-2y"} {
		require.NoError(t, CheckTime(text, now, Short), text)
	}
}

func TestMinutesThatAreProbablyMonthsGetAWarning(t *testing.T) {
	require.EqualError(t, CheckDuration("2y6m", Long), "2y6m ends in minutes, not months; for months, write 910d")
	require.EqualError(t, CheckDuration("1m15d", Short), "15d1m ends in minutes, not months; for months, write 45d")
	const never = Long + 1
	for from, texts := range map[Scale][]string{
		Short:     {"1y6m", "1y 6m", "730d6m", "6m2w", "1y6m15d", "8760h6m0s"},
		AnyLength: {"3m", "6m", "12m", "18m", "24m", "6m0s"},
		Long:      {"1m", "5m", "15m", "30m", "60m", "120m"},
		never:     {"0", "30s", "1h", "1h30m", "1d30m", "30d", "1.5y", "1y180d", "1y2h6m", "1M", ""},
	} {
		for _, text := range texts {
			for scale := range never {
				require.Equal(t, scale >= from, CheckDuration(text, scale) != nil, "%q at scale %d", text, scale)
			}
		}
	}
}
