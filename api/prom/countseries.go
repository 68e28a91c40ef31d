package prom

import (
	"cmp"
	"context"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/muster-metrics/muster/api/history"
	"github.com/muster-metrics/muster/cluster/read"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/budget"
	"github.com/muster-metrics/muster/tsdb/dedup"
)

// CountSeries returns, for each result of groupOf, the number of series that /api/v1/series would list for a
// tenant, and that query's warnings. An incomplete result comes with an error. It keeps a hash of each
// series instead of its labels, so it can count far more series than a query can return.
func (a *API) CountSeries(ctx context.Context, tenant string, selectors [][]*labels.Matcher, mint, maxt int64, groupOf func(labels.Labels) string) (map[string]int64, []string, error) {
	ctx, cancel := context.WithTimeout(ctx, a.limits().Timeout)
	defer cancel()
	s, r := scope{tenant: tenant, operator: true}, &http.Request{URL: &url.URL{}, Form: url.Values{}}
	ctx, listed, done := a.track(ctx, r, s, "series")
	defer done()
	var c *seriesCounter
	out, v, err := a.run(ctx, s, endpoint{handler: func(_ *API, ctx context.Context, q *query, _ *http.Request) (*response, error) {
		c = &seriesCounter{query: q, groupOf: groupOf, seen: map[uint64]struct{}{}, groups: map[string]*int64{}}
		for _, t := range q.tenants(nil) {
			for i := 0; i < len(selectors) && q.Failure() == nil; i++ {
				c.count(ctx, t, selectors[i], mint, maxt)
			}
		}
		return &response{}, cmp.Or(q.Failure(), ctx.Err())
	}}, r, listed)
	if err != nil {
		return nil, nil, cmp.Or(cancellation(ctx), err)
	}
	defer out.close()
	counts := make(map[string]int64, len(c.groups))
	for name, n := range c.groups {
		counts[name] = *n
	}
	warnings := v.warnings().texts()
	hasBucket := a.cfg.History != nil || v.state.Cluster().GetUploads() != nil
	if hasBucket && !c.query.readsBucket() {
		warnings = append(warnings, "the bucket was not searched, and may have further matching series: searching it needs "+history.EnableAdvice)
	}
	if len(v.missing) > 0 {
		return counts, warnings, v.incompleteError()
	}
	return counts, warnings, nil
}

// Memory of a seriesCounter in bytes: per series, and per group without its name.
const countedSeriesCost, countedGroupCost = 40, 160

// seriesCounter counts the distinct series of each group. Two series with the same 64-bit hash count
// once.
type seriesCounter struct {
	query   *query
	groupOf func(labels.Labels) string

	mu     sync.Mutex
	seen   map[uint64]struct{}
	groups map[string]*int64
}

// add counts a series. It keeps no reference to ls, which may point into a reused buffer.
func (c *seriesCounter) add(ls labels.Labels) error {
	hash := ls.Hash()
	c.mu.Lock()
	defer c.mu.Unlock()
	if _, repeated := c.seen[hash]; repeated {
		return nil
	}
	c.seen[hash] = struct{}{}
	name, size := c.groupOf(ls), countedSeriesCost
	if c.groups[name] == nil {
		c.groups[strings.Clone(name)], size = new(int64), size+countedGroupCost+len(name)
	}
	*c.groups[name]++
	return c.query.charge(int64(size))
}

// count adds the series that match a selector on the members and in the bucket.
func (c *seriesCounter) count(ctx context.Context, t *clusterpb.Tenant, ms []*labels.Matcher, mint, maxt int64) {
	q, req := c.query, &peerpb.SelectRequest{
		Tenant: t.GetId(), Incarnation: t.GetIncarnation(), MinTime: mint, MaxTime: maxt,
		Matchers: read.EncodeMatchers(ms), SkipChunks: true, DeletionsRevision: t.GetDeletions().GetRevision(),
	}
	tracked := q.fanOut(ctx, t, mint, maxt, func(node string) (*peerpb.Provenance, error) {
		if node == q.api.cfg.Self {
			return c.countLocal(ctx, req, slices.Clone(ms))
		}
		return c.countMember(ctx, node, req)
	})
	if s, ok := q.bucketSelection(ctx, t, tracked); ok {
		q.readBucket(ctx, tracked, s, req.Matchers, func(s history.Selection) error { return q.api.cfg.History.WalkSeries(ctx, s, c.add) })
	}
}

func (c *seriesCounter) countLocal(ctx context.Context, req *peerpb.SelectRequest, ms []*labels.Matcher) (*peerpb.Provenance, error) {
	cfg, key := c.query.api.cfg, tsdb.Key{Tenant: req.Tenant, Incarnation: req.Incarnation}
	data, stores, err := cfg.Local.Open(ctx, key, req.MinTime, req.MaxTime)
	if err != nil {
		return nil, budget.StatusError(ctx, "read tenant "+req.Tenant, err)
	}
	defer cfg.Local.Release(data, key)
	lookups := c.query.account.Part()
	defer lookups.Close()
	set := lookups.Querier(data).Select(ctx, true, read.SelectHints(req), ms...)
	for set.Next() {
		if err := cmp.Or(ctx.Err(), c.add(set.At().Labels())); err != nil {
			return nil, err
		}
	}
	if err := set.Err(); err != nil {
		return nil, budget.StatusError(ctx, "read tenant "+req.Tenant, err)
	}
	return &peerpb.Provenance{Stores: stores, Revision: cfg.State().Revision()}, nil
}

func (c *seriesCounter) countMember(ctx context.Context, node string, req *peerpb.SelectRequest) (*peerpb.Provenance, error) {
	addAll := func(all []dedup.Series) (err error) {
		for i := 0; i < len(all) && err == nil; i++ {
			err = c.add(all[i].Lset)
		}
		return err
	}
	d, b := read.Decoder{Period: dedup.Period{MinTime: req.MinTime, MaxTime: req.MaxTime}}, &read.Batch{}
	err := c.query.api.members.SelectSeries(ctx, node, req, func(resp *read.EncodedResponse) error {
		b.Encoded = *resp
		if _, err := d.Decode(b); err != nil {
			return err
		}
		return addAll(b.Series)
	})
	if err != nil {
		return nil, err
	}
	if d.Provenance == nil {
		return nil, read.ErrTruncated
	}
	return d.Provenance, addAll(d.Partial)
}
