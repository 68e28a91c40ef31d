package replica

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ingest/wire"
	"github.com/muster-metrics/muster/proto/peerpb"
)

// judgeAt returns the outcome of an HA duplicate check for a sample at time t, given the preferred
// sender. The sample is from the other of the senders 1 and 2.
func judgeAt(s *seriesCoverage, preferred uint32, t, now int64) peerpb.Outcome {
	return s.judge(&question{Asker: wire.Asker{ID: 3 - preferred}, preferred: preferred, t: t, dueBefore: t, now: now, failover: 30_000}, &lastAsked{})
}

func TestWhatASenderCovers(t *testing.T) {
	const covered, gap, lags, absent = peerpb.Outcome_STORED, peerpb.Outcome_NOT_COVERED, peerpb.Outcome_SENDER_LAGS, peerpb.Outcome_SENDER_ABSENT
	const notDue = peerpb.Outcome_SENDER_NOT_DUE
	for name, c := range map[string]struct {
		seconds []int64 // timestamps of the sender's samples; a negative value is a stale marker
		want    map[int64]peerpb.Outcome
	}{
		"nothing":            {nil, map[int64]peerpb.Outcome{100: absent}},
		"one sample":         {[]int64{100}, map[int64]peerpb.Outcome{84: gap, 85: covered, 106: covered, 107: notDue, 171: gap}},
		"a minute apart":     {[]int64{100, 160, 220}, map[int64]peerpb.Outcome{41: covered, 190: covered, 244: covered, 245: notDue, 289: notDue, 291: lags}},
		"two minutes apart":  {[]int64{100, 220, 340}, map[int64]peerpb.Outcome{388: covered, 389: notDue, 471: lags}},
		"a late scrape":      {[]int64{100, 110, 123, 130, 140}, map[int64]peerpb.Outcome{116: covered, 135: covered}},
		"a missed scrape":    {[]int64{100, 110, 130, 140}, map[int64]peerpb.Outcome{105: covered, 113: covered, 115: gap, 122: gap, 128: covered}},
		"a gap at the start": {[]int64{100, 400, 410}, map[int64]peerpb.Outcome{105: gap, 200: gap, 380: gap, 405: covered}},
		"a short first gap":  {[]int64{100, 130, 140, 150}, map[int64]peerpb.Outcome{99: covered, 112: gap, 122: gap, 135: covered}},
		"a failed scrape":    {[]int64{100, 110, -120, 130}, map[int64]peerpb.Outcome{114: covered, 115: gap, 122: gap, 128: covered}},
		"an end":             {[]int64{100, 110, -120}, map[int64]peerpb.Outcome{125: gap, 131: absent}},
		"only a marker":      {[]int64{-100}, map[int64]peerpb.Outcome{99: absent}},
	} {
		t.Run(name, func(t *testing.T) {
			var s seriesCoverage
			for _, at := range c.seconds {
				s.add(1, max(at, -at)*1000, at < 0)
			}
			for at, want := range c.want {
				require.Equal(t, want, judgeAt(&s, 1, at*1000, 500_000), "at %d", at)
				require.Equal(t, absent, judgeAt(&s, 2, at*1000, 500_000))
			}
		})
	}
}

// For any samples that two HA senders have stored, a timestamp that counts as a duplicate must be
// within one scrape interval of a sample from the other sender, and at most 0.4 intervals after
// that sender's newest sample.
func TestCoverageNeverHidesAGap(t *testing.T) {
	const interval = 15_000
	random := rand.New(rand.NewPCG(1, 2))
	for range 300 {
		var s seriesCoverage
		var stored [2][]int64
		for k := range int64(100) {
			for sender := range stored {
				at := k*interval + int64(sender)*4000 + random.Int64N(500)
				if k < 2 || random.IntN(10) > 0 {
					s.add(uint32(sender+1), at, false)
					stored[sender] = append(stored[sender], at)
				}
			}
			at := k*interval - random.Int64N(5*interval)
			if judgeAt(&s, 1, at, at) == peerpb.Outcome_STORED {
				next, _ := slices.BinarySearch(stored[0], at)
				if next == len(stored[0]) {
					require.LessOrEqual(t, at-stored[0][next-1], int64(interval*3/5), "gaps lengthen the interval a little")
					continue
				}
				require.True(t, stored[0][next]-at <= interval+500 || next > 0 && at-stored[0][next-1] <= interval+500, "%d in %v", at, stored[0])
			}
		}
	}
}

func TestWhatTheScrapesOfStandbysTeach(t *testing.T) {
	type scrape struct{ standby, second uint32 }
	for name, c := range map[string]struct {
		asked []scrape
		want  uint32 // expected scrape interval in seconds
	}{
		"evenly spaced":  {[]scrape{{2, 100}, {2, 110}, {2, 120}}, 10},
		"with a repeat":  {[]scrape{{2, 100}, {2, 110}, {2, 100}, {2, 110}, {2, 120}}, 10},
		"at any time":    {[]scrape{{2, 100}, {2, 101}, {2, 120}, {2, 125}}, 0},
		"of two in turn": {[]scrape{{2, 100}, {3, 105}, {2, 110}, {3, 115}, {2, 120}}, 0},
	} {
		table := newCoverageTable()
		table.add(7).add(1, 100_000, false)
		for _, s := range c.asked {
			series := table.find(7)
			table.asked().note(series, &question{Asker: wire.Asker{ID: s.standby}, t: int64(s.second) * 1000})
		}
		require.EqualValues(t, c.want*1000, table.find(7).usual(0), name)
	}
}

func TestATableFindsSeriesInAnyOrderAndForgetsThem(t *testing.T) {
	table := newCoverageTable()
	covers := func(hash int) bool {
		return judgeAt(table.find(uint64(hash)), 1, int64(hash)*time.Hour.Milliseconds(), 0) == peerpb.Outcome_STORED
	}
	for _, hash := range rand.Perm(1000) {
		require.False(t, covers(hash))
		table.add(uint64(hash)).add(1, int64(hash)*time.Hour.Milliseconds(), false)
	}
	for _, hash := range rand.Perm(1000) {
		require.True(t, covers(hash))
	}
	table.forget(990 * time.Hour.Milliseconds())
	require.Len(t, table.places, 10)
	for hash := range 1000 {
		require.Equal(t, hash >= 990, covers(hash))
	}
}
