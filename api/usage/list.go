package usage

import (
	"cmp"
	"context"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/cluster/fanout"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

const (
	defaultLimit = 100
	maxLimit     = 1000
	// maxOffset is the largest pagination offset in a tenant list sorted by usage. It limits the
	// size of the members' responses, which must name every tenant up to the offset.
	maxOffset = 1000
)

// sorts has, for each value of the `sort` parameter, a function that returns the number by
// which tenants are sorted in descending order.
var sorts = map[string]func(*tenantUsage) float64{
	"series":             func(u *tenantUsage) float64 { return float64(u.Series) },
	"new_series":         func(u *tenantUsage) float64 { return float64(u.NewSeries) },
	"samples_per_second": func(u *tenantUsage) float64 { return u.SamplesPerSecond },
	"refused":            func(u *tenantUsage) float64 { return float64(u.refused()) },
	"memory":             func(u *tenantUsage) float64 { return float64(u.Memory) },
	"disk":               func(u *tenantUsage) float64 { return float64(u.Disk) },
	"bucket":             func(u *tenantUsage) float64 { return float64(u.bucket()) },
	"limit":              func(u *tenantUsage) float64 { return u.Limit },
}

const byID = "id"

// Sorts returns the valid values of the `sort` parameter.
func Sorts() []string { return append([]string{byID}, slices.Sorted(maps.Keys(sorts))...) }

// List is one page of tenants, together with the totals over all matching tenants.
type List struct {
	Tenants []Tenant `json:"tenants"`
	Total   int      `json:"total"`
	Sum     Sum      `json:"sum"`
	Missing []string `json:"missing"`
}

// Sum holds the total usage of all matching tenants.
type Sum struct {
	Series           int64   `json:"series"`
	NewSeries        int64   `json:"new_series"`
	SamplesPerSecond float64 `json:"samples_per_second"`
	Refused          uint64  `json:"refused"`
	MemoryBytes      int64   `json:"memory_bytes"`
	DiskBytes        int64   `json:"disk_bytes"`
	BucketBytes      *int64  `json:"bucket_bytes"`
}

// listQuery requests the total usage of the tenants whose IDs contain the Match field. It also
// requests either the names of the highest-ranking tenants (fields Sort and Most), or the usage of
// specific tenants (field Tenants).
type listQuery struct {
	moment
	Match   string
	Sort    string
	Most    int
	Tenants []string
}

type listAnswer struct {
	Sum tenantUsage
	// Names lists the top tenants, and Values holds the values by which they were sorted.
	Names  []string
	Values []float64
	Rows   []tenantUsage
}

func (r *Reporter) localList(ctx context.Context, q listQuery) (out listAnswer, err error) {
	rows, err := r.rows(ctx, q.moment)
	if err != nil {
		return out, err
	}
	var matching []*tenantUsage
	for i := range rows {
		if u := &rows[i]; strings.Contains(u.Tenant, q.Match) {
			out.Sum.add(*u)
			matching = append(matching, u)
		}
	}
	for _, id := range q.Tenants {
		if i, found := slices.BinarySearchFunc(rows, id, func(u tenantUsage, id string) int { return strings.Compare(u.Tenant, id) }); found && !rows[i].empty() {
			out.Rows = append(out.Rows, rows[i])
		}
	}
	by := sorts[q.Sort]
	if by == nil || q.Most <= 0 {
		return out, nil
	}
	sortUsages(matching, by)
	for _, u := range matching[:min(q.Most, len(matching))] {
		out.Names = append(out.Names, u.Tenant)
		out.Values = append(out.Values, by(u))
	}
	return out, nil
}

// sortUsages sorts tenants by a value in descending order, and breaks ties by name.
func sortUsages(all []*tenantUsage, by func(*tenantUsage) float64) {
	slices.SortFunc(all, func(a, b *tenantUsage) int {
		return cmp.Or(cmp.Compare(by(b), by(a)), strings.Compare(a.Tenant, b.Tenant))
	})
}

// listRequest holds the parameters of GET /api/v1/usage.
type listRequest struct {
	sort, match   string
	limit, offset int
}

func parseList(req *http.Request) (l listRequest, err error) {
	q := req.URL.Query()
	l.sort, l.match = cmp.Or(q.Get("sort"), "series"), q.Get("match")
	if l.sort != byID && sorts[l.sort] == nil {
		return l, admin.BadInput("sort", "sort %s: want one of %s", state.Quote(l.sort), strings.Join(Sorts(), ", "))
	}
	if l.limit, err = numberIn(q.Get("limit"), "limit", defaultLimit, 1, maxLimit); err != nil {
		return l, err
	}
	most := maxOffset
	if l.sort == byID {
		most = 1 << 30
	}
	l.offset, err = numberIn(q.Get("offset"), "offset", 0, 0, most)
	return l, err
}

// numberIn parses an integer parameter and checks its range. It returns fallback if the parameter
// is absent.
func numberIn(text, name string, fallback, least, most int) (int, error) {
	if text == "" {
		return fallback, nil
	}
	n, err := strconv.Atoi(text)
	if err != nil || n < least || n > most {
		return 0, admin.BadInput(name, "%s %s: want a number from %d to %d", name, state.Quote(text), least, most)
	}
	return n, nil
}

// List handles GET /api/v1/usage.
func (r *Reporter) List(req *http.Request) (any, error) {
	l, err := parseList(req)
	if err != nil {
		return nil, err
	}
	st := r.cfg.State()
	if st.Cluster() == nil {
		return nil, state.ErrNoCluster
	}
	var ids []string
	st.WalkTenants("", func(t *clusterpb.Tenant) bool {
		if strings.Contains(t.GetId(), l.match) {
			ids = append(ids, t.GetId())
		}
		return true
	})
	q, end := listQuery{Match: l.match}, l.offset+l.limit
	total, by := len(ids), sorts[l.sort]
	var missing []string
	switch {
	case by == nil:
		ids = ids[min(l.offset, total):min(end, total)]
	case total > candidatesFor(end): // too many tenants to request the usage of all of them
		ids, missing = r.candidates(req.Context(), q, l, end)
	}
	q.Tenants = ids
	sum, uses, silent := r.sumUsages(req.Context(), st, q)
	for _, u := range uses {
		u.Limit = fullest(limitsOf(st, st.Tenant(u.Tenant), u))
	}
	if by != nil {
		sortUsages(uses, by)
		uses = uses[min(l.offset, len(uses)):min(end, len(uses))]
	}
	missing = append(missing, silent...)
	slices.Sort(missing)
	out := List{Tenants: []Tenant{}, Total: total, Missing: append([]string{}, slices.Compact(missing)...), Sum: Sum{
		Series: sum.Series, NewSeries: sum.NewSeries, SamplesPerSecond: rounded(sum.SamplesPerSecond), Refused: sum.refused(),
		MemoryBytes: sum.Memory, DiskBytes: sum.Disk, BucketBytes: sum.Bucket,
	}}
	for _, u := range uses {
		out.Tenants = append(out.Tenants, tenantOf(st, st.Tenant(u.Tenant), u))
	}
	return out, nil
}

// Series returns the active series of the given tenants, and the members that did not respond.
func (r *Reporter) Series(ctx context.Context, ids []string) (series map[string]int64, missing []string) {
	_, uses, missing := r.sumUsages(ctx, r.cfg.State(), listQuery{Tenants: ids})
	series = make(map[string]int64, len(uses))
	for _, u := range uses {
		series[u.Tenant] = u.Series
	}
	return series, missing
}

// candidatesFor returns how many of its highest-ranking tenants each member must report to find the
// cluster's top N, where N is the end argument. The result is larger than N because a tenant can rank
// lower on one member than in the cluster.
func candidatesFor(end int) int { return 2*end + defaultLimit }

// candidates returns the tenants that may be among the cluster's top N by the requested sort key,
// where N is the end argument.
func (r *Reporter) candidates(ctx context.Context, q listQuery, l listRequest, end int) (ids, missing []string) {
	q.Sort, q.Most = l.sort, candidatesFor(end)
	answers, missing := r.askList(ctx, q)
	values := map[string]float64{}
	for _, a := range answers {
		for i, name := range a.Body.Names {
			if i < len(a.Body.Values) {
				values[name] += a.Body.Values[i]
			}
		}
	}
	ids = slices.SortedFunc(maps.Keys(values), func(a, b string) int {
		return cmp.Or(cmp.Compare(values[b], values[a]), strings.Compare(a, b))
	})
	return ids[:min(len(ids), q.Most)], missing
}

func (r *Reporter) askList(ctx context.Context, q listQuery) ([]fanout.Response[listAnswer], []string) {
	return r.list.DoTogether(ctx, func(answering []string) listQuery {
		q.moment = r.moment(answering)
		return q
	})
}

// sumUsages sums the members' usage reports, both for each requested tenant, in request order, and
// over all matching tenants. It omits tenants that are not in the given control state.
func (r *Reporter) sumUsages(ctx context.Context, st *state.State, q listQuery) (sum tenantUsage, uses []*tenantUsage, missing []string) {
	answers, missing := r.askList(ctx, q)
	byName := make(map[string]*tenantUsage, len(q.Tenants))
	for _, id := range q.Tenants {
		if st.Tenant(id) == nil {
			continue // skip a tenant that only a member with a newer or older control state knows
		}
		byName[id] = &tenantUsage{Tenant: id}
		uses = append(uses, byName[id])
	}
	for _, a := range answers {
		sum.addNode(a.Body.Sum)
		for _, u := range a.Body.Rows {
			if of := byName[u.Tenant]; of != nil {
				of.addNode(u)
			}
		}
	}
	return sum, uses, missing
}
