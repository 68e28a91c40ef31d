package scenarios

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/robust/load"
	"github.com/muster-metrics/muster/scripts/robust/testbed"
)

// SeriesBand returns the minimum and maximum number of active series that a cluster with
// replication factor 3 accepts from a tenant that exceeds its limit (see docs/limits.md).
//
// Maximum: a store accepts new series up to its share of the limit, plus half of that share if
// another replica has accepted them. All stores together accept 3 × 1.5 times the limit, and an
// accepted series is on at least two stores: 4.5 / 2 = 2.25 times the limit.
//
// Minimum: a series is refused only if two of its replicas are full. A full store holds accepted
// series and series from in-flight requests, and the latter are less than half of the limit.
func SeriesBand(limit int) (least, most int) { return limit / 2, limit * 9 / 4 }

// OverLimit configures tenants that send more series than their limit.
type OverLimit struct {
	// Tenants is the number of tenants, and Series is each tenant's active series limit. Half of
	// the tenants send 1.2 times the limit, and the rest send three times the limit.
	Tenants, Series int
	// PerRequest is the number of series per request. Each tenant has two requests in flight.
	PerRequest int
	// Rounds is the number of samples sent for each series before, during and after a node's
	// outage.
	Rounds int
}

// limitFactors lists the multiples of their limit that tenants send. A small excess tests that
// enough series are accepted, and a large excess tests that not too many are.
var limitFactors = []float64{1.2, 3}

// limitShards lists the shards with which the tenants start.
var limitShards = []string{"auto", "all", "1"}

// Limits makes tenants exceed their series limit through all nodes in turn, while a node is killed
// and restarted, and counts the accepted series. The shards of half of the tenants change during the outage.
func Limits(ctx context.Context, r *testbed.Run, c OverLimit) error {
	if err := r.Start(ctx, proxied); err != nil {
		return err
	}
	defer r.Stop()
	senders, err := c.senders(ctx, r)
	if err != nil {
		return err
	}
	r.Say("%d tenants send %v times their limit of %d series to %d nodes", c.Tenants, limitFactors, c.Series, r.Nodes)
	if err := c.sendRounds(ctx, senders, r.Fleet.Nodes); err != nil {
		return err
	}
	victim := r.SomeNode()
	dead := r.Kill(victim)
	r.Say("%s is killed", victim.Name)
	if err := reshardHalf(ctx, senders, r.SomeNode(victim)); err != nil {
		return err
	}
	if err := c.sendRounds(ctx, senders, r.Fleet.Others(victim)); err != nil {
		return err
	}
	if err := r.Mend(ctx, dead); err != nil {
		return err
	}
	if err := r.Fleet.Settle(ctx); err != nil {
		return err
	}
	r.Say("%s is back", victim.Name)
	if err := c.sendRounds(ctx, senders, r.Fleet.Nodes); err != nil {
		return err
	}
	worst, repeated := 0.0, 0
	least, most := SeriesBand(c.Series)
	for _, s := range senders {
		repeated += s.repeated
		if off := float64(s.accepted)/float64(c.Series) - 1; math.Abs(off) > math.Abs(worst) {
			worst = off
		}
		if s.accepted < least || s.accepted > most {
			r.Found("%s: %d of %d series were accepted; with a limit of %d, want %d to %d", s.tenant, s.accepted, s.series, c.Series, least, most)
		}
	}
	r.Summary = fmt.Sprintf("%d tenants exceed their limit of %d series while a node is killed: worst deviation from the limit %+.2f %%, allowed range %d to %d series; %d requests retried",
		len(senders), c.Series, 100*worst, least, most, repeated)
	return nil
}

// reshardHalf changes the shards of the first half of the tenants. It retries while there is no leader.
func reshardHalf(ctx context.Context, senders []*overLimitSender, through *fleet.Node) (err error) {
	for i, s := range senders[:len(senders)/2] {
		err = errors.Join(err, fleet.AwaitWithin(ctx, time.Minute, 200*time.Millisecond, func(ctx context.Context) error {
			_, err := through.CLI(ctx, "tenant", "set", s.tenant, "--shards", limitShards[(i+1)%len(limitShards)])
			return err
		}))
	}
	return err
}

// overLimitSender sends the series of one tenant.
type overLimitSender struct {
	run      *testbed.Run
	tenant   string
	series   int
	load     *load.Load
	round    int
	accepted int // series accepted in the last round
	repeated int // requests that got a retryable error or no response
}

func (c *OverLimit) senders(ctx context.Context, r *testbed.Run) ([]*overLimitSender, error) {
	var all []*overLimitSender
	for i := range c.Tenants {
		s := &overLimitSender{run: r, tenant: fmt.Sprintf("over-%02d", i+1), series: int(limitFactors[i%len(limitFactors)] * float64(c.Series))}
		if err := r.CreateTenant(ctx, s.tenant, limitShards[i%len(limitShards)], "--active-series", strconv.Itoa(c.Series)); err != nil {
			return nil, err
		}
		var err error
		s.load, err = load.New(load.Config{Tenants: []string{s.tenant}, Series: s.series, Labels: 5, PerRequest: c.PerRequest, InFlight: 2}, load.TargetsOf(r.Fleet.Nodes))
		if err != nil {
			return nil, err
		}
		all = append(all, s)
	}
	return all, nil
}

// sendRounds makes every tenant send the configured number of samples per series to the given
// nodes.
func (c *OverLimit) sendRounds(ctx context.Context, senders []*overLimitSender, nodes []*fleet.Node) error {
	var wg sync.WaitGroup
	for _, s := range senders {
		s.load.SetTargets(load.TargetsOf(nodes))
		wg.Go(func() {
			defer s.load.Close()
			for range c.Rounds {
				s.load.Closed(ctx, s.load.Rounds(s.round, s.round+1, s.load.Now))
				s.round++
				s.count(s.load.Take())
			}
		})
	}
	wg.Wait()
	return ctx.Err()
}

// count works out from the write responses how many series were accepted, after one sample was sent
// for each series.
func (s *overLimitSender) count(answers load.Answers) {
	s.accepted = int(answers.Samples())
	answered := s.accepted
	for _, a := range answers.Refused() {
		if a.Status != http.StatusBadRequest {
			s.repeated++
			continue
		}
		var refused, of, stored int
		if _, err := fmt.Sscanf(a.Says, "%d of %d samples refused for good, %d stored", &refused, &of, &stored); err != nil || !strings.Contains(a.Says, "active_series") {
			s.run.Found("%s: the response does not report series refused by active_series: %q", s.tenant, a.Says)
		}
		s.accepted += stored
		answered += refused + stored
	}
	if answered != s.series {
		s.run.Found("%s: %d series were sent, but the responses account for %d", s.tenant, s.series, answered)
	}
}
