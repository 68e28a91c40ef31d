package testbed

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
)

// profile saves five-second CPU profiles of all nodes until the returned function is called.
func (m *Meter) profile(ctx context.Context, phase string) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var work sync.WaitGroup
	for _, n := range m.all() {
		work.Go(func() {
			for i := 0; ctx.Err() == nil; i++ {
				a, err := n.Admin(ctx, http.MethodGet, "/debug/pprof/profile?seconds=5", nil, nil)
				if err != nil || a.Status != http.StatusOK { // the scenario may have stopped the node
					_ = fleet.Rest(ctx, time.Second)
					continue
				}
				name := fmt.Sprintf("cpu-%s-%03d-%s.pb.gz", strings.ReplaceAll(phase, " ", "_"), i, n.Name)
				if err := os.WriteFile(filepath.Join(m.run.Dir, name), a.Body, 0o600); err != nil {
					m.run.Say("profile of %s: %v", n.Name, err)
				}
			}
		})
	}
	return func() {
		cancel()
		work.Wait()
	}
}

// saveLatencies saves the longest write of each second of a phase, to show which profiles are worth reading.
func (m *Meter) saveLatencies(p Phase) {
	longest := make([]time.Duration, p.Took()/time.Second+1)
	for _, a := range p.Writes {
		second := a.Due.Sub(p.Began) / time.Second
		longest[second] = max(longest[second], a.Ended.Sub(a.Due))
	}
	var text []byte
	for i, took := range longest {
		at := p.Began.Add(time.Duration(i) * time.Second)
		text = fmt.Appendf(text, "%s %d ms\n", at.UTC().Format(time.TimeOnly), took.Milliseconds())
	}
	name := fmt.Sprintf("latency-%s.txt", strings.ReplaceAll(p.Name, " ", "_"))
	if err := os.WriteFile(filepath.Join(m.run.Dir, name), text, 0o600); err != nil {
		m.run.Say("latencies of %s: %v", p.Name, err)
	}
}
