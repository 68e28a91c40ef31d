package clusterstatus

import (
	"fmt"
	"time"

	"github.com/muster-metrics/muster/api/tokenuse"
	"github.com/muster-metrics/muster/cluster/state"
)

// maxNamedTokens limits how many tokens get an individual warning.
const maxNamedTokens = 10

// addTokens warns of tenant tokens that expire while they are in use, and of tokens whose requests are refused.
func (o *Status) addTokens(st *state.State, alarms []tokenuse.Alarm, now time.Time) {
	for _, a := range alarms[:min(len(alarms), maxNamedTokens)] {
		subject := "tenant " + a.Tenant + ": token " + state.TokenText(a.Token)
		if others := state.AlsoCovered(st, a.Token); len(others) > 0 {
			subject += ", also for " + state.ShortList(others) + ","
		}
		step := replacementStep(st, a)
		remedy := step.When + ": `" + step.Command + "`"
		if a.Refused {
			next := []Step{step}
			if a.Critical {
				revoke := Step{When: "to lower the critical alert to a warning", Command: "muster tenant token revoke " + a.Tenant + " " + a.Token.GetId()}
				next = append(next, revoke)
				remedy += "; " + revoke.When + ": `" + revoke.Command + "`"
			}
			o.warn(alarmTokenRefused, next, "%s %s, but %s; %s", subject, state.TokenEndText(a.Token, now.UnixMilli()), refusedText(a, now), remedy)
		} else {
			o.warn(alarmTokenExpires, []Step{step}, "%s expires at %s, and was last used %s; %s",
				subject, timeText(a.Token.GetExpiresMs()), agoText(now.UnixMilli()-int64(a.Last())), remedy)
		}
	}
	if more := alarms[min(len(alarms), maxNamedTokens):]; len(more) > 0 {
		next := []Step{{When: "shows the next one", Command: "muster tenant token list " + more[0].Tenant}}
		o.warn(alarmTokenExpires, next, "%d more tokens are refused or expire soon", len(more))
	}
}

func refusedText(a tokenuse.Alarm, now time.Time) string {
	ago := agoText(now.UnixMilli() - int64(a.LastRefusal()))
	if a.LastRefusal().Sub(a.RefusedWrite) < time.Minute {
		return fmt.Sprintf("a sender still used it %s, and drops its samples after the 401", ago)
	}
	return fmt.Sprintf("a reader still used it %s, and got 401", ago)
}

func replacementStep(st *state.State, a tokenuse.Alarm) Step {
	if next := state.ReplacementOf(st.Tenant(a.Tenant), a.Token); next != nil {
		return Step{When: "give its clients the replacement " + next.GetId() + ", and check the last uses", Command: "muster tenant token list " + a.Tenant}
	}
	return Step{When: "give its clients a new token", Command: "muster tenant token rotate " + a.Tenant + " " + a.Token.GetId() + " > new.token"}
}
