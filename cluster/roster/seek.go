package roster

import (
	"context"
	"time"

	"github.com/muster-metrics/muster/cluster/timing"
)

// seekRounds is how many reports are sent between two looks for a silent member while
// there is a leader: such a member is down, most of the time.
const seekRounds = 5

// Seek greets one silent member after the other until ctx ends, at the address where it was last.
// While there is no leader they may have moved; with or without one they may refuse to talk to this
// node, because it was removed.
func (m *Members) Seek(ctx context.Context, leader func() (string, bool)) {
	skipped, next := 0, 0
	timing.Every(ctx, m.Timing.Report, func() {
		if m.Dismissal() != nil {
			return
		}
		_, led := leader()
		if skipped++; led && skipped < seekRounds {
			return
		}
		skipped = 0
		places := m.unheard()
		if !led {
			places = append(places, *m.hints.Load()...)
		}
		if len(places) == 0 {
			return
		}
		if err := m.Greet(ctx, places[next%len(places)]); err != nil {
			m.Log.Debug("greet", "err", err)
		}
		next++
	})
}

// unheard are the addresses of the members that this node has not heard lately.
func (m *Members) unheard() []string {
	now := time.Now()
	var out []string
	for _, name := range m.Names() {
		if name == m.Name || now.Sub(m.Sightings.Last(name)) <= m.Timing.Fresh {
			continue
		}
		if address, ok := m.AddressOf(name); ok {
			out = append(out, address)
		}
	}
	return out
}
