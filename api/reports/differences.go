package reports

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/api/clusterstatus"
	"github.com/muster-metrics/muster/cluster/fanout"
	"github.com/muster-metrics/muster/cluster/repair"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/ring"
)

const (
	// compareTimeout limits how long a member spends on one comparison request.
	compareTimeout = 10 * time.Minute
	// maxComparedTime is the longest time range that one request may compare.
	maxComparedTime = 24 * time.Hour
	// maxDifferences is the maximum number of differences in a response.
	maxDifferences = 1000
)

// DifferencesConfig holds the dependencies of Differences.
type DifferencesConfig struct {
	Store   [16]byte // ID of this node's store
	State   func() *state.State
	Members *fanout.Group
	// Compare compares this node's store with the other replicas.
	Compare func(context.Context, repair.Period) ([]repair.Difference, error)
	// Missed records the one-minute time ranges in which a comparison found this store to be
	// missing samples, so that they are fetched from other replicas.
	Missed repair.Misses
}

// Differences finds the one-minute time ranges in which replicas have different samples. Each
// member compares its own store with the other replicas.
type Differences struct {
	cfg      DifferencesConfig
	question fanout.Call[repair.Period, memberDifferences]
	// running is a semaphore that allows one replica comparison at a time, because a
	// comparison keeps one CPU busy on every member.
	running chan struct{}
}

type memberDifferences struct {
	Found []repair.Difference `json:"found"`
	Error string              `json:"error,omitempty"` // why the comparison is incomplete
}

// NewDifferences registers the handler through which other members ask this node to compare its
// store with the other replicas.
func NewDifferences(cfg DifferencesConfig) *Differences {
	d := &Differences{cfg: cfg, running: make(chan struct{}, 1)}
	d.question = fanout.Handle(cfg.Members, "differences", d.own).Within(compareTimeout)
	return d
}

// own compares this node's store with the other replicas and schedules a repair of the
// missing samples.
func (d *Differences) own(ctx context.Context, p repair.Period) (out memberDifferences, _ error) {
	select {
	case d.running <- struct{}{}:
		defer func() { <-d.running }()
	case <-ctx.Done():
		return out, ctx.Err()
	}
	found, err := d.cfg.Compare(ctx, p)
	out.Found = found
	if err != nil {
		out.Error = Excerpt(err)
	}
	self := d.cfg.State().StoreByID(d.cfg.Store[:])
	for _, f := range found {
		d.cfg.Missed.Add(ring.Store(self.GetNumber()), func(yield func(int64) bool) {
			for minute := f.From / time.Minute.Milliseconds(); minute*time.Minute.Milliseconds() < f.To && yield(minute); minute++ {
			}
		}, ring.Period{Begin: f.From, End: f.To})
	}
	return out, nil
}

// List handles GET /differences.
func (d *Differences) List(r *http.Request) (any, error) {
	st := d.cfg.State()
	if st.Cluster() == nil {
		return nil, state.ErrNoCluster
	}
	p, err := periodOf(r.URL.Query())
	if err != nil {
		return nil, err
	}
	return mergeDifferences(d.question.DoAll(r.Context(), p)), nil
}

// periodOf parses the time range to compare from the query parameters.
func periodOf(q url.Values) (p repair.Period, err error) {
	for _, end := range []struct {
		name string
		ms   *int64
	}{{"from_ms", &p.From}, {"to_ms", &p.To}} {
		text := q.Get(end.name)
		if *end.ms, err = strconv.ParseInt(text, 10, 64); err != nil || *end.ms < 0 {
			return p, admin.BadInput(end.name, "%s %q: want Unix milliseconds", end.name, text)
		}
	}
	if p.To < p.From || p.To-p.From > maxComparedTime.Milliseconds() {
		return p, admin.BadInput("to_ms", "to_ms: want a time after from_ms, at most %s later", maxComparedTime)
	}
	return p, nil
}

// mergeDifferences combines the members' results. If a store differs from several replicas for the
// same tenant and time range, the result has a single entry.
func mergeDifferences(answers []fanout.Response[memberDifferences], missing []string) clusterstatus.Differences {
	out := clusterstatus.Differences{Differences: []clusterstatus.Difference{}, Incomplete: []string{}}
	for _, name := range missing {
		out.Incomplete = append(out.Incomplete, name+" did not respond")
	}
	for _, a := range answers {
		if a.Body.Error != "" {
			out.Incomplete = append(out.Incomplete, fmt.Sprintf("%s did not finish the comparison: %s", a.Node, a.Body.Error))
		}
		type key struct {
			tenant, series string
			from, to       int64
		}
		known := map[key]int{}
		for _, f := range a.Body.Found {
			k := key{f.Tenant, f.Series, f.From, f.To}
			if i, same := known[k]; same {
				one := &out.Differences[i]
				one.Others, one.Samples = append(one.Others, f.Other), max(one.Samples, f.Samples)
				continue
			}
			known[k] = len(out.Differences)
			out.Differences = append(out.Differences, clusterstatus.Difference{
				Node: a.Node, Tenant: f.Tenant, From: rfc3339(f.From), To: rfc3339(f.To), Samples: f.Samples, Others: []string{f.Other},
				Series: f.Series, NoMajority: f.NoMajority,
			})
		}
	}
	slices.SortStableFunc(out.Differences, func(a, b clusterstatus.Difference) int { return strings.Compare(a.From, b.From) })
	out.Differences = out.Differences[:min(len(out.Differences), maxDifferences)]
	return out
}

func rfc3339(unixMs int64) string { return time.UnixMilli(unixMs).UTC().Format(time.RFC3339) }
