package scenarios

import (
	"context"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/robust/load"
	"github.com/muster-metrics/muster/scripts/robust/testbed"
)

const explosionTenant = "pay"

// explosion holds the senders of one tenant: its established metrics, a metric that starts during the explosion, and
// the metric that explodes.
type explosion struct {
	steady, fresh, offender *load.Load
}

// Explosion makes one metric try to add ten times as many series as its tenant has, while a node is down. Only that
// metric may lose samples, and no request may need a retry. The tenant's series_per_metric is a twentieth of its series.
func Explosion(ctx context.Context, r *testbed.Run, series int) error {
	if err := r.Start(ctx, proxied); err != nil {
		return err
	}
	defer r.Stop()
	limit := series / 20
	if err := r.CreateTenant(ctx, explosionTenant, "auto", "--series-per-metric", strconv.Itoa(limit), "--active-series", strconv.Itoa(2*series)); err != nil {
		return err
	}
	var e explosion
	for sender, c := range map[**load.Load]load.Config{
		&e.steady: {Series: series}, &e.fresh: {Series: limit / 2, Metric: "fresh"}, &e.offender: {Series: 10 * series, Metric: "offender"},
	} {
		c.Tenants, c.Labels, c.PerRequest, c.InFlight = []string{explosionTenant}, 5, 1000, 2
		l, err := load.New(c, load.TargetsOf(r.Fleet.Nodes))
		if err != nil {
			return err
		}
		defer l.Close()
		*sender = l
	}
	e.steady.Closed(ctx, e.steady.Rounds(0, 2, e.steady.Now))
	if err := r.Fleet.Settle(ctx); err != nil {
		return err
	}
	victim := r.SomeNode()
	dead := r.Kill(victim)
	r.Say("%s is killed; one metric sends %d series with a limit of %d", victim.Name, 10*series, limit)
	e.steady.Take()
	e.send(ctx, r.Fleet.Others(victim))
	e.checkResponses(r)
	if err := r.Mend(ctx, dead); err != nil {
		return err
	}
	if err := r.CountBack(ctx, e.steady); err != nil {
		return err
	}
	return e.checkStored(ctx, r, limit)
}

// send sends each series of the offender once, and scrapes the other metrics until one scrape has begun after that.
func (e *explosion) send(ctx context.Context, nodes []*fleet.Node) {
	for _, l := range []*load.Load{e.steady, e.fresh, e.offender} {
		l.SetTargets(load.TargetsOf(nodes))
	}
	exploding, done := context.WithCancel(ctx)
	var sending sync.WaitGroup
	defer sending.Wait()
	sending.Go(func() {
		defer done()
		e.offender.Closed(ctx, e.offender.Rounds(0, 1, e.offender.Now))
	})
	for round, isLast := 2, false; !isLast; round++ {
		isLast = exploding.Err() != nil
		e.steady.Closed(ctx, e.steady.Rounds(round, round+1, e.steady.Now))
		e.fresh.Closed(ctx, e.fresh.Rounds(round, round+1, e.fresh.Now))
	}
}

func (e *explosion) checkResponses(r *testbed.Run) {
	for _, a := range append(e.steady.Take().Refused(), e.fresh.Take().Refused()...) {
		r.Found("another metric got %d from %s: %s", a.Status, a.Target, a.Says)
	}
	for _, a := range e.offender.Take().Refused() {
		if a.Status != http.StatusBadRequest || !strings.Contains(a.Says, `metric "offender"`) {
			r.Found("the offender got %d from %s: %s", a.Status, a.Target, a.Says)
		}
	}
}

func (e *explosion) checkStored(ctx context.Context, r *testbed.Run, limit int) error {
	least, most := SeriesBand(limit)
	for _, n := range r.Fleet.Nodes {
		fresh, err := n.Sum(ctx, explosionTenant, "sum(count_over_time(fresh[1h]))", time.Now())
		if err != nil {
			return err
		}
		if want := e.fresh.Acknowledged()[explosionTenant]; fresh != want {
			r.Found("%s returns %d samples of the new metric, want %d", n.Name, fresh, want)
		}
		admitted, err := n.Sum(ctx, explosionTenant, "count(last_over_time(offender[1h]))", time.Now())
		if err != nil {
			return err
		}
		if admitted < int64(least) || admitted > int64(most) {
			r.Found("%s returns %d series of the offender, want %d to %d", n.Name, admitted, least, most)
		}
		r.Summary = fmt.Sprintf("one metric explodes while a node is down: %d of its series are stored, with a limit of %d", admitted, limit)
	}
	return nil
}
