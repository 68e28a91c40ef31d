package trust

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

const (
	// refusalAge is how long the status names a refused client.
	refusalAge = 2 * time.Minute
	// maxRefused limits the recorded clients, and maxReported the clients in a heartbeat.
	maxRefused  = 1000
	maxReported = 10
	// logInterval is the minimum time between two log lines about refused clients.
	logInterval = 10 * time.Second
)

// refusedClients holds the recently refused clients.
type refusedClients struct {
	mu      sync.Mutex
	clients map[origin]attempt
	logged  time.Time
}

// attempt describes the latest requests of a refused client.
type attempt struct {
	last   time.Time
	writes bool
}

// note records a refusal, and reports whether it should be logged.
func (l *refusedClients) note(r origin, writes bool) (shouldLog bool) {
	now := time.Now()
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.clients == nil {
		l.clients = map[origin]attempt{}
	}
	earlier, known := l.clients[r]
	if !known && len(l.clients) >= maxRefused {
		for other := range l.clients { // an arbitrary client makes room; if it retries, it returns
			delete(l.clients, other)
			break
		}
	}
	l.clients[r] = attempt{last: now, writes: writes || earlier.writes}
	if now.Sub(l.logged) < logInterval {
		return false
	}
	l.logged = now
	return true
}

// FillReport adds the untrusted clients to a heartbeat, senders first, and the value of --trusted-networks.
func (g *Guard) FillReport(out *clusterpb.Report) {
	out.InitialNetworks = g.cfg.Initial
	p := g.currentPolicy()
	maxAge := refusalAge
	if !p.enforced {
		maxAge = upgradeAge
	}
	g.refused.mu.Lock()
	defer g.refused.mu.Unlock()
	maps.DeleteFunc(g.refused.clients, func(r origin, a attempt) bool {
		admitted := g.check(p, Client{Address: r.address, Host: r.host}) == nil
		return admitted || time.Since(a.last) > maxAge || (!p.enforced && g.plain.has(r.address))
	})
	var senders, others []*clusterpb.UntrustedClient
	for _, r := range slices.SortedFunc(maps.Keys(g.refused.clients), compareOrigins) {
		client := &clusterpb.UntrustedClient{Address: r.address.String(), Host: r.host, Writes: g.refused.clients[r].writes}
		if client.GetWrites() {
			senders = append(senders, client)
		} else {
			others = append(others, client)
		}
	}
	all := append(senders, others...)
	out.UntrustedClients = all[:min(len(all), maxReported)]
}

func compareOrigins(a, b origin) int {
	return cmp.Or(a.address.Compare(b.address), cmp.Compare(a.host, b.host))
}
