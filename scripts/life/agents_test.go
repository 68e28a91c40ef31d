package life

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/golang/snappy"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/timing"
	"github.com/muster-metrics/muster/cmd/muster/fleet"
)

const (
	// maxRecordingDelay is how late a result may be, once its evaluation is due and its input has arrived.
	maxRecordingDelay = 2 * time.Minute
	agentScrape       = 15 * time.Second
	agentRuleInterval = 30 * time.Second
	requestTimeout    = 10 * time.Second
)

// agentRule reads the samples of one agent, and records the time of each evaluation.
const agentRule = `  - record: %[1]s:progress
    expr: time() + 0 * (sum(up{job="%[1]s"}) or vector(0))
    labels: {job: %[1]s}
`

// An agent is a sender of TestCalm, with a recording rule that reads only its samples.
type agent struct {
	*chaos       // with the agent's own random numbers
	tenant, name string
	officeHours  bool

	mu       sync.Mutex
	lag      time.Duration // age at which samples are sent
	stopped  bool
	rounds   int           // finished rounds of behave
	arrivals []period      // from each sample's time to its acknowledgement, for the samples after recorded
	recorded time.Time     // time of the newest result that was read
	results  int           // number of audits that found a newer result
	worst    time.Duration // longest delay of a result
}

// agents holds the running agents.
type agents struct {
	all  []*agent
	stop func()
}

// startAgents creates a tenant with one agent, a tenant with office hours, and a tenant with both kinds of agent.
func (c *cluster) startAgents(longest time.Duration) *agents {
	ctx, cancel := context.WithCancel(c.t.Context())
	var running sync.WaitGroup
	started := &agents{stop: func() {
		cancel()
		running.Wait()
	}}
	for _, group := range [][]*agent{
		{{tenant: "single", name: "server"}},
		{{tenant: "office", name: "desktop", officeHours: true}},
		{{tenant: "mixed", name: "server"}, {tenant: "mixed", name: "desktop", officeHours: true}},
	} {
		name, path := group[0].tenant, filepath.Join(c.Dir, "agents.yml")
		c.operate("tenant", "create", name)
		text := fmt.Sprintf("groups:\n- name: agents\n  interval: %v\n  rules:\n", agentRuleInterval)
		for _, a := range group {
			text += fmt.Sprintf(agentRule, a.name)
		}
		require.NoError(c.t, os.WriteFile(path, []byte(text), 0o600))
		c.operate("rules", "apply", "--tenant", name, path)
		for _, a := range group {
			a.chaos = &chaos{cluster: c, random: rand.New(rand.NewPCG(*seedFlag, uint64(10+len(started.all)))), longest: longest}
			a.recorded = time.Now()
			started.all = append(started.all, a)
			running.Go(func() { a.send(ctx) })
			running.Go(func() { a.behave(ctx) })
		}
		running.Go(func() { timing.Every(ctx, agentScrape, func() { c.auditAgents(ctx, group) }) })
	}
	return started
}

func (a *agent) change(f func()) {
	a.mu.Lock()
	defer a.mu.Unlock()
	f()
}

// behave alternates between steady writing and each other behaviour, in random order.
func (a *agent) behave(ctx context.Context) {
	type behaviour struct {
		name        string
		lag, length time.Duration
		stopped     bool
	}
	show := func(b behaviour) {
		if ctx.Err() != nil {
			return
		}
		a.observe("the %s of tenant %s %s for %v, with a lag of %v", a.name, a.tenant, b.name, b.length.Round(time.Second), b.lag)
		a.change(func() { a.lag, a.stopped = b.lag, b.stopped })
		select {
		case <-ctx.Done():
		case <-time.After(b.length):
		}
	}
	for ctx.Err() == nil {
		all := []behaviour{
			{name: "lags within the query offset", lag: 15*time.Second + a.upTo(14*time.Second), length: 4*time.Minute + a.upTo(a.longest/2)},
			{name: "lags", lag: queryOffset + a.upTo(3*time.Minute), length: 4*time.Minute + a.upTo(a.longest/2)},
			{name: "restarts", stopped: true, length: agentScrape + a.upTo(3*time.Minute)},
		}
		if a.officeHours {
			all = append(all, behaviour{name: "is switched off", stopped: true, length: 17*time.Minute + a.upTo(a.longest)})
		}
		for _, i := range a.random.Perm(len(all)) {
			show(behaviour{name: "is steady", length: 3*time.Minute + a.upTo(a.longest/2)})
			show(all[i])
		}
		a.change(func() { a.rounds++ })
	}
}

// send scrapes and sends samples until ctx is done. The queue survives a restart.
func (a *agent) send(ctx context.Context) {
	var queue []prompb.Sample
	var scraped time.Time
	timing.Every(ctx, time.Second, func() {
		a.mu.Lock()
		lag, stopped := a.lag, a.stopped
		a.mu.Unlock()
		if stopped {
			return
		}
		if time.Since(scraped) >= agentScrape {
			scraped = time.Now()
			queue = append(queue, prompb.Sample{Timestamp: scraped.UnixMilli(), Value: 1})
		}
		due := 0
		for due < len(queue) && time.Since(time.UnixMilli(queue[due].Timestamp)) >= lag {
			due++
		}
		if due == 0 || !a.post(ctx, queue[:due]) {
			return
		}
		a.change(func() { a.arrivals = append(a.arrivals, period{time.UnixMilli(queue[due-1].Timestamp), time.Now()}) })
		queue = queue[due:]
	})
}

// post sends samples to any running node, and reports whether they were acknowledged.
func (a *agent) post(ctx context.Context, samples []prompb.Sample) bool {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	series := prompb.TimeSeries{Labels: []prompb.Label{{Name: "__name__", Value: "up"}, {Name: "job", Value: a.name}}, Samples: samples}
	raw, _ := (&prompb.WriteRequest{Timeseries: []prompb.TimeSeries{series}}).Marshal()
	up := a.running()
	n := up[rand.IntN(len(up))]
	status, text := fleet.Post(ctx, a.Client, "http://"+n.cfg.Write+"/api/v1/receive", a.tenant, snappy.Encode(nil, raw), 0)
	if status/100 == 4 {
		a.fail("%s refused valid samples of tenant %s with status %d: %s", n, a.tenant, status, text)
	}
	return status/100 == 2
}

// auditAgents checks the results of one tenant's rules. A query that fails is no excuse.
func (c *cluster) auditAgents(ctx context.Context, group []*agent) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	now, up := time.Now(), c.running()
	c.locked(func() { up = slices.DeleteFunc(up, (*node).hasFault) })
	address := (&fleet.Node{Write: up[rand.IntN(len(up))].cfg.Write}).QueryURL(`last_over_time({__name__=~".+:progress"}[20m])`, now)
	var response struct{ Data struct{ Result model.Vector } }
	if got, err := fleet.Ask(ctx, c.Client, http.MethodGet, address, map[string]string{"THANOS-TENANT": group[0].tenant}, nil); err == nil {
		_ = json.Unmarshal(got.Body, &response)
	}
	for _, a := range group {
		var newest time.Time
		for _, s := range response.Data.Result {
			if string(s.Metric["job"]) == a.name {
				newest = time.UnixMilli(int64(s.Value * 1000))
			}
		}
		if err := a.checkDelay(newest, now); err != nil {
			c.fail("%v", err)
		}
	}
}

// checkDelay returns an error if the evaluation after the newest result is late, although its input has arrived.
func (a *agent) checkDelay(newest, now time.Time) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	if newest.After(a.recorded) {
		a.recorded = newest
		a.results++
	}
	next := a.recorded.Add(agentRuleInterval)
	a.arrivals = slices.DeleteFunc(a.arrivals, func(p period) bool { return p.from.Before(next) })
	if len(a.arrivals) == 0 {
		return nil
	}
	arrived := a.arrivals[0].to
	delay := now.Sub(latest(next.Add(queryOffset), arrived))
	a.worst = max(a.worst, delay)
	if delay > maxRecordingDelay {
		return fmt.Errorf("the recording rule for the %s of tenant %s is %v late: it has no result for %s, whose input arrived on %s",
			a.name, a.tenant, delay.Round(time.Second), age(next), age(arrived))
	}
	return nil
}

// checkCoverage returns an error until each agent has shown each behaviour, and its rule has results.
func (s *agents) checkCoverage() (err error) {
	for _, a := range s.all {
		a.change(func() {
			if a.rounds == 0 || a.results == 0 {
				err = fmt.Errorf("the %s of tenant %s has %d rounds and %d results", a.name, a.tenant, a.rounds, a.results)
			}
		})
	}
	return err
}

// String summarizes the audits of stopped agents.
func (s *agents) String() string {
	results, worst := 0, time.Duration(0)
	for _, a := range s.all {
		results, worst = results+a.results, max(worst, a.worst)
	}
	return fmt.Sprintf("%d results of recording rules were at most %v late", results, worst.Round(time.Second))
}
