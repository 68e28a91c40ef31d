package roster

import (
	"context"
	"time"

	"github.com/muster-metrics/muster/cluster/timing"
)

// seekRounds is the number of heartbeat intervals between attempts to contact an unresponsive
// member while there is a leader. Such a member is usually just down.
const seekRounds = 5

// Seek sends a Greet RPC to each unresponsive member in turn, at its last known address, until ctx
// is done. While there is no leader, this discovers changed addresses. It also reveals whether the
// members refuse this node because it was removed.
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
		places := m.silentAddresses()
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

// silentAddresses returns the addresses of the members with no recent contact.
func (m *Members) silentAddresses() []string {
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
