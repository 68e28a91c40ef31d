package arrivals

import (
	"testing"
	"time"

	"github.com/prometheus/common/model"
	"github.com/stretchr/testify/require"
)

const usualMargin = marginRounds * roundLength

// replay returns a sender's record, the time at its end, and the number of reported stops.
func replay(length time.Duration, sends func(at time.Duration) bool) (r Record, now model.Time, stops int) {
	wasStopped := false
	for at := time.Duration(0); at < length; at += 15 * time.Second {
		now = model.Time(1e12).Add(at)
		if sends(at) {
			r.add(writes{stored: true, newest: now, slowest: now}, now, usualMargin)
		}
		stopped := r.isStopped(now, usualMargin)
		if stopped && !wasStopped {
			stops++
		}
		wasStopped = stopped
	}
	return r, now, stops
}

func TestARegularPauseIsNoStop(t *testing.T) {
	for name, sends := range map[string]func(time.Duration) bool{
		"ninety minutes each night": func(at time.Duration) bool { return at%day < day-90*time.Minute },
		"a job every four hours":    func(at time.Duration) bool { return at%(4*time.Hour) < 225*time.Minute },
	} {
		t.Run(name, func(t *testing.T) {
			_, _, stops := replay(7*day, sends)
			require.LessOrEqual(t, stops, 1)
		})
	}
}

func TestASenderThatCrashesRepeatedlyAndThenDiesHasStopped(t *testing.T) {
	r, now, _ := replay(3*day+90*time.Minute, func(at time.Duration) bool { return at < 3*day || at%(10*time.Minute) < 3*time.Minute })
	require.True(t, r.isStopped(now.Add(time.Hour), usualMargin))
}

func TestSteadyWritingSurvivesAnUpgrade(t *testing.T) {
	old, now, _ := replay(3*day, func(time.Duration) bool { return true })
	old.Active = activity{} // as release 0.7.0 saves it
	var r Record
	r.merge(old, usualMargin)
	require.True(t, r.isStopped(now.Add(10*time.Minute), usualMargin))
}
