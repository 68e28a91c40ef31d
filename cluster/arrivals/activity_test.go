package arrivals

import (
	"context"
	"testing"
	"time"

	"github.com/prometheus/common/model"
	"github.com/stretchr/testify/require"
)

func TestOnlyATenantThatWritesAroundTheClockCountsAsStopped(t *testing.T) {
	const margin = marginRounds * roundLength
	const end = 3 * day
	cycle := func(on, length time.Duration) func(time.Duration) bool {
		return func(at time.Duration) bool { return at%length < on }
	}
	without := func(ago, length time.Duration) func(time.Duration) bool {
		return func(at time.Duration) bool { return at < end-ago || at >= end-ago+length }
	}
	for name, c := range map[string]struct {
		writes func(at time.Duration) bool
		lag    time.Duration
		alerts int
	}{
		"a scraper":               {writes: cycle(1, time.Minute), alerts: 1},
		"a rare scraper":          {writes: cycle(1, 5*time.Minute), alerts: 1},
		"a late feed":             {writes: cycle(1, time.Minute), lag: 10 * time.Minute, alerts: 1},
		"a restart":               {writes: without(time.Hour, 4*time.Minute), alerts: 1},
		"an earlier outage":       {writes: without(2*time.Hour, time.Hour), alerts: 2},
		"half a day":              {writes: without(end, end-12*time.Hour)},
		"a nightly job":           {writes: cycle(time.Minute, day)},
		"a job every ten minutes": {writes: cycle(time.Minute, 10*time.Minute)},
		"a job with short pauses": {writes: cycle(114*time.Minute, 2*time.Hour)},
		"office hours":            {writes: cycle(10*time.Hour, day)},
		"two shifts":              {writes: cycle(18*time.Hour, day)},
	} {
		var r Record
		alerts := 0
		wasStopped := false
		for at := time.Duration(0); at < end+time.Hour; at += 15 * time.Second {
			now := model.Time(1e12).Add(at)
			if at < end && c.writes(at) {
				r.add(writes{stored: true, newest: now.Add(-c.lag), slowest: now.Add(-c.lag)}, now, margin)
			}
			stopped := r.isStopped(now, margin)
			if stopped && !wasStopped {
				alerts++
			}
			wasStopped = stopped
		}
		require.Equal(t, c.alerts, alerts, name)
	}
}

// sendForADay leaves the records of a sender that has written for a day.
func (b *bed) sendForADay() {
	b.send(time.Minute, time.Second, 0)
	r := b.writer.export(true)["a"]
	r.Active[0].From = r.Active[0].From.Add(-day)
	b.writer.merge(map[string]Record{"a": r})
}

func TestAnyWriteOfASenderEndsAStop(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		b.sendForADay()
		time.Sleep(7 * time.Minute)
		b.writer.Unwritten("a")
		time.Sleep(10 * time.Second)
		require.Contains(t, b.reader.Stopped(), "a")
		for range 20 {
			b.send(30*time.Second, 30*time.Second, time.Hour)
			require.Empty(t, b.reader.Stopped())
		}
	})
}

func TestANodeThatHearsNoPeerReportsNoStop(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		b.control.Join("n2")
		b.sendForADay()
		alone := New(b.writer.cfg)
		alone.merge(b.writer.export(true))
		b.send(10*time.Minute, time.Second, 0)
		alone.exchange(t.Context(), true)
		require.Empty(t, alone.Stopped())

		time.Sleep(6 * time.Minute)
		alone.ask = func(_ context.Context, m message) []message { return []message{b.writer.respond(m)} }
		alone.exchange(t.Context(), true)
		require.Contains(t, alone.Stopped(), "a")
		alone.cfg.Leaderless = func() bool { return true }
		require.Empty(t, alone.Stopped())
	})
}
