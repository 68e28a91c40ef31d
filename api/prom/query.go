package prom

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/muster-metrics/muster/api/budget"
	"github.com/muster-metrics/muster/cluster/coverage"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/ring"
)

// errTooMuch is the error of a query that reads more than MaxBytes.
var errTooMuch = errors.New("query reads too many bytes from the stores: ask for a shorter range or fewer series")

// scope is whose series a query sees.
type scope struct {
	tenant   string
	all      bool // every tenant, with the tenant label on each series
	operator bool // the operator asks, not the tenant
}

// query is one run of a request. It uses one control state for all decisions, and records
// which members answered. It is a storage.Queryable for that run alone.
type query struct {
	api   *API
	scope scope
	state *state.State

	running  sync.WaitGroup
	bytes    atomic.Int64
	account  *budget.Account // memory that it uses
	patterns budget.Patterns // charges account
	votes    votes

	mu          sync.Mutex
	err         error
	silent      map[string]error // members that did not answer; they are not asked again
	ownFailed   time.Time        // when the first read of this node's store failed
	reads       []*tenantRead
	revision    uint64 // the greatest that a member has reported
	oldest      int64  // the earliest time that was read
	readTenants bool   // tenants were looked up, so the result depends on the state
}

func (a *API) newQuery(s scope) *query {
	account := a.cfg.Memory.Open(s.tenant)
	return &query{
		api: a, scope: s, state: a.cfg.State(), silent: map[string]error{}, oldest: coverage.FarTime,
		account: account, patterns: budget.Patterns{Account: account},
	}
}

// Querier returns a querier of the period. Times are Unix milliseconds, inclusive.
func (q *query) Querier(mint, maxt int64) (storage.Querier, error) {
	return &querier{query: q, mint: mint, maxt: maxt}, nil
}

// fail ends the query because it exceeds a limit.
func (q *query) fail(err error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.err == nil {
		q.err = tooLarge(err)
	}
}

// failure is the limit that the query exceeded; nil if there is none.
func (q *query) failure() error {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.err
}

// memberFailed records a node that did not answer. Another node is not asked again in this run. Errors
// of reads that the query itself cancelled do not count.
func (q *query) memberFailed(ctx context.Context, node string, err error) {
	if ctx.Err() != nil || isOwnLimit(err) {
		return
	}
	if node == q.api.cfg.Self && status.Code(err) == codes.ResourceExhausted {
		q.fail(errors.New(statusText(err)))
		return
	}
	q.mu.Lock()
	_, again := q.silent[node]
	q.silent[node] = err
	if node == q.api.cfg.Self && !again {
		q.ownFailed = time.Now()
	}
	q.mu.Unlock()
	if !again {
		q.api.log.Warn("member did not answer a read; queries continue without it", "node", node, "err", err)
	}
}

// memberAnswered records a complete answer.
func (q *query) memberAnswered(i *tenantRead, node string, p *peerpb.Provenance) {
	i.addAnswer(q.state, node, p)
	q.mu.Lock()
	defer q.mu.Unlock()
	q.revision = max(q.revision, p.GetRevision())
}

// startRead begins a read of a tenant and returns the nodes to ask.
func (q *query) startRead(t *clusterpb.Tenant, mint, maxt int64) (*tenantRead, []string) {
	i := &tenantRead{
		tenant: t.GetId(), incarnation: t.GetIncarnation(), period: coverage.PeriodOf(mint, maxt),
		asked: map[string]bool{}, answers: map[ring.Store][]storeAnswer{},
	}
	nodes := nodesOf(q.state, coverage.Stores(q.state, t, i.period))
	for _, n := range nodes {
		i.asked[n] = true
	}

	q.mu.Lock()
	defer q.mu.Unlock()
	q.reads = append(q.reads, i)
	q.oldest = min(q.oldest, mint)
	var ask []string
	for _, n := range nodes {
		// This node's tenants are read one after the other, and one that fails says little of the next. But each
		// may take seconds to fail, so that ends after a while.
		if _, silent := q.silent[n]; !silent || n == q.api.cfg.Self && time.Since(q.ownFailed) < q.api.members.timeout {
			ask = append(ask, n)
		}
	}
	return i, ask
}

// tenants are the tenants of the scope that the matchers select.
func (q *query) tenants(ms []*labels.Matcher) []*clusterpb.Tenant {
	q.mu.Lock()
	q.readTenants = true
	q.mu.Unlock()
	if !q.scope.all {
		if t := q.state.Tenant(q.scope.tenant); t != nil {
			return []*clusterpb.Tenant{t}
		}
		return nil
	}
	var out []*clusterpb.Tenant
	q.state.WalkTenants("", func(t *clusterpb.Tenant) bool {
		if matchesAll(ms, t.GetId()) {
			out = append(out, t)
		}
		return true
	})
	return out
}

// completeness says whether an answer is complete.
type completeness struct {
	missing   []missingPart
	powerCuts map[powerCut]bool   // have taken samples that no node has
	damaged   map[ring.Store]bool // answered, and have lost samples of the time
	accepted  acceptedLoss
	lost      bool     // some samples could not be read even if every member answered
	silent    []string // nodes that did not answer
	outdated  bool     // the cluster changed during the query: running it again may help
	disputed  bool     // members have different values for one time: a run that counts votes may help
	undecided bool     // a value in the answer may be a refused one
	lostVotes int      // see lostVotes; set only if disputed is
	state     *state.State
	newer     bool // than the state by which the members were asked
}

// checkComplete waits until this node has seen the newest revision that a member reported, and
// checks the answer by that state. read is a revision that includes all changes committed
// before the query. If no leader has confirmed one, other nodes may hold slots that this node
// does not know of, and the answer does not count as complete.
func (q *query) checkComplete(ctx context.Context, read readPointResult) completeness {
	q.mu.Lock()
	need, all, looked, unanswered := max(q.revision, read.revision), q.reads, q.readTenants, len(q.silent)
	silent := slices.DeleteFunc(slices.Sorted(maps.Keys(q.silent)), func(node string) bool { return status.Code(q.silent[node]) == codes.Internal })
	q.mu.Unlock()
	v := completeness{state: q.api.waitForRevision(ctx, need), silent: silent, powerCuts: map[powerCut]bool{}, damaged: map[ring.Store]bool{}}
	if !looked {
		return v
	}
	v.newer = v.state.Revision() != q.state.Revision()
	v.outdated = q.otherTenants(v.state)
	v.disputed = q.votes.disputed.Load()
	now := q.api.cfg.Now().UnixMilli()
	for _, i := range all {
		i.check(&v, now)
	}
	v.undecided = q.votes.undecided(unanswered + v.lostVotes)
	if len(v.missing) > 0 {
		v.missing = append(v.missing, q.refusals()...)
		if len(v.damaged) > 0 {
			v.missing = append(v.missing, missingPart{note: "samples of that time were lost at " + storeNames(v.state, slices.Sorted(maps.Keys(v.damaged)))})
		}
	}
	if v.lost && v.state.Supports(state.AcceptedLosses) {
		v.missing = append(v.missing, missingPart{note: "too few copies are left: see `muster cluster status` and `muster cluster accept-loss`"})
	}
	if read.err != nil {
		v.missing = append(v.missing, missingPart{note: fmt.Sprintf(
			"no leader has confirmed revision %d, by which this node knows who holds what: %v", v.state.Revision(), read.err)})
	}
	if v.state.Revision() < need {
		v.missing = append(v.missing, missingPart{note: fmt.Sprintf(
			"this node has seen revision %d, others %d: it cannot tell who holds what", v.state.Revision(), need)})
	}
	return v
}

// refusals describes which members answered with an error: they cannot open the tenant, or had
// no memory for this query, so that a shorter range or fewer series may help.
func (q *query) refusals() (out []missingPart) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, node := range slices.Sorted(maps.Keys(q.silent)) {
		if err := q.silent[node]; status.Code(err) == codes.ResourceExhausted || status.Code(err) == codes.Internal {
			out = append(out, missingPart{note: node + ": " + statusText(err)})
		}
	}
	return out
}

// statusText is the message of a gRPC error without the words that gRPC adds.
func statusText(err error) string {
	var said interface{ GRPCStatus() *status.Status }
	if errors.As(err, &said) {
		return said.GRPCStatus().Message()
	}
	return err.Error()
}

// otherTenants reports whether the newer state has tenants that the query did not know. They
// were created through another node just before it.
func (q *query) otherTenants(st *state.State) bool {
	if q.scope.all {
		created := false
		st.WalkTenants("", func(t *clusterpb.Tenant) bool {
			created = t.GetIncarnation() > q.state.Revision()
			return !created
		})
		return created
	}
	return st.Tenant(q.scope.tenant).GetIncarnation() != q.state.Tenant(q.scope.tenant).GetIncarnation()
}

// pollState calls done every 5 ms until it returns true, for at most a second. A change of
// the control state reaches live nodes within a fraction of that.
func pollState(ctx context.Context, done func() bool) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	for !done() {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
}

// waitForRevision is the state once it has reached a revision, or the newest there is
// after a second.
func (a *API) waitForRevision(ctx context.Context, revision uint64) (st *state.State) {
	pollState(ctx, func() bool {
		st = a.cfg.State()
		return st.Revision() >= revision
	})
	return st
}
