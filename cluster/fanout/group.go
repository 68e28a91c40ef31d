package fanout

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/proto/peerpb"
)

// maxResponse is the maximum size of a member's response in bytes.
const maxResponse = 32 << 20

// Config configures a Group. Self, State, Health and Dial are required.
type Config struct {
	// Self is this node's name.
	Self  string
	State func() *state.State
	// Health returns this node's view of the health of all members.
	Health func() []*clusterpb.Health
	// Dial connects to a member's cluster port.
	Dial func(ctx context.Context, node string) (*grpc.ClientConn, error)
	// Timeout is how long to wait for a member's response. Default 3s.
	Timeout time.Duration
}

// Group sends report requests to the members of the cluster, and implements the gRPC service that
// handles their requests.
type Group struct {
	peerpb.UnimplementedReportsServer
	cfg      Config
	subjects map[string]func(ctx context.Context, query []byte) ([]byte, error)
}

// New returns a Group with no registered reports.
func New(cfg Config) *Group {
	cfg.Timeout = cmp.Or(cfg.Timeout, 3*time.Second)
	return &Group{cfg: cfg, subjects: map[string]func(context.Context, []byte) ([]byte, error){}}
}

// Self returns this node's name.
func (g *Group) Self() string { return g.cfg.Self }

// Register adds the service to the gRPC server of the cluster port.
func (g *Group) Register(to grpc.ServiceRegistrar) { peerpb.RegisterReportsServer(to, g) }

// Get handles a report request from another member.
func (g *Group) Get(ctx context.Context, r *peerpb.ReportRequest) (*peerpb.ReportResponse, error) {
	answer, ok := g.subjects[r.GetSubject()]
	if !ok {
		return nil, status.Errorf(codes.NotFound, "report %s is not supported by this version of muster", state.Quote(r.GetSubject()))
	}
	out, err := answer(ctx, r.GetQuery())
	if err != nil {
		return nil, err
	}
	return &peerpb.ReportResponse{Answer: out}, nil
}

// Call is a kind of report with request type Q and response type A, which every member computes
// from its own data.
type Call[Q, A any] struct {
	group    *Group
	subject  string
	timeout  time.Duration
	local    func(ctx context.Context, query Q) (A, error)
	absences *absences
}

// Handle registers a kind of report. The local function computes this node's response, and may be
// called concurrently. All reports must be registered before Register is called.
func Handle[Q, A any](g *Group, subject string, local func(ctx context.Context, query Q) (A, error)) Call[Q, A] {
	g.subjects[subject] = func(ctx context.Context, raw []byte) ([]byte, error) {
		var query Q
		if err := json.Unmarshal(raw, &query); err != nil {
			return nil, status.Errorf(codes.InvalidArgument, "%s: %v", subject, err)
		}
		answer, err := local(ctx, query)
		if err != nil {
			return nil, err
		}
		return json.Marshal(answer)
	}
	return Call[Q, A]{group: g, subject: subject, timeout: g.cfg.Timeout, local: local, absences: &absences{}}
}

// Within returns a copy of the Call that overrides the group's timeout, for reports that take
// long to compute.
func (q Call[Q, A]) Within(timeout time.Duration) Call[Q, A] {
	q.timeout = timeout
	return q
}

// Apart returns a copy of the Call that keeps its own record of members with overdue responses,
// for a different class of callers. A member that one copy skips as overdue is still contacted
// through the other.
func (q Call[Q, A]) Apart() Call[Q, A] {
	q.absences = &absences{}
	return q
}

// Do requests the report from one member. It fails at once if the member is blocked.
func (q Call[Q, A]) Do(ctx context.Context, node string, query Q) (none A, err error) {
	if err := q.group.Blocked(node); err != nil {
		return none, fmt.Errorf("request report from %s: %w", node, err)
	}
	ctx, cancel := context.WithTimeout(ctx, q.timeout)
	defer cancel()
	return q.do(ctx, node, query)
}

func (q Call[Q, A]) do(ctx context.Context, node string, query Q) (answer A, err error) {
	g := q.group
	if node == g.cfg.Self {
		return q.local(ctx, query)
	}
	raw, err := json.Marshal(query)
	if err != nil {
		return answer, err
	}
	conn, err := g.cfg.Dial(ctx, node)
	if err != nil {
		return answer, fmt.Errorf("request report from %s: %w", node, err)
	}
	resp, err := peerpb.NewReportsClient(conn).Get(ctx, &peerpb.ReportRequest{Subject: q.subject, Query: raw}, grpc.MaxCallRecvMsgSize(maxResponse))
	if err != nil {
		return answer, fmt.Errorf("request report from %s: %w", node, err)
	}
	if err := json.Unmarshal(resp.GetAnswer(), &answer); err != nil {
		return answer, fmt.Errorf("decode report from %s: %w", node, err)
	}
	return answer, nil
}

// Response is one member's response.
type Response[A any] struct {
	Node string
	Body A
}

// DoAll requests the report from all members concurrently. It returns the responses sorted by node
// name, and the names of the members that did not respond. It skips members that have been out of
// contact, that are blocked, or that have not responded to an earlier request yet.
func (q Call[Q, A]) DoAll(ctx context.Context, query Q) (answers []Response[A], missing []string) {
	return q.DoSome(ctx, query, func(string) bool { return true })
}

// DoSome is like DoAll, but asks only the members that the callback selects.
func (q Call[Q, A]) DoSome(ctx context.Context, query Q, selected func(node string) bool) (answers []Response[A], missing []string) {
	healths := q.group.cfg.Health()
	live, missing := q.group.split(healths, Blocked(healths, q.group.cfg.Self))
	others := func(node string) bool { return !selected(node) }
	live, missing = slices.DeleteFunc(slices.Clone(live), others), slices.DeleteFunc(missing, others)
	var mu sync.Mutex
	var asked sync.WaitGroup
	for _, node := range live {
		asked.Go(func() {
			body, err := q.doInTime(ctx, node, query)
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				missing = append(missing, node)
				return
			}
			answers = append(answers, Response[A]{node, body})
		})
	}
	asked.Wait()
	slices.Sort(missing)
	slices.SortFunc(answers, func(a, b Response[A]) int { return cmp.Compare(a.Node, b.Node) })
	return answers, missing
}

// DoRandom is like DoAll, but asks only n random live members other than this node.
func (q Call[Q, A]) DoRandom(ctx context.Context, query Q, n int) []Response[A] {
	peers, _ := q.group.Live()
	peers = slices.DeleteFunc(peers, func(node string) bool { return node == q.group.Self() })
	rand.Shuffle(len(peers), func(a, b int) { peers[a], peers[b] = peers[b], peers[a] })
	peers = peers[:min(len(peers), n)]
	answers, _ := q.DoSome(ctx, query, func(node string) bool { return slices.Contains(peers, node) })
	return answers
}

// Share returns how many list entries each member may send so that the merged list has about the
// given total. The result is at least the given minimum, because the relevant entries are not
// spread evenly across members.
func (g *Group) Share(total, minimum int) int {
	live, _ := g.Live()
	return max(total/max(len(live), 1), minimum)
}

// Live returns the members that were in contact recently, including this node, and the members that
// were not.
func (g *Group) Live() (live, silent []string) { return g.split(g.cfg.Health(), nil) }

// split is like Live, but also counts the blocked members as silent.
func (g *Group) split(healths []*clusterpb.Health, blocked map[string]error) (live, silent []string) {
	heard := map[string]bool{g.cfg.Self: true}
	for _, h := range healths {
		if health.HeardWithin(h, health.ContactTimeout(h)) {
			heard[h.GetReport().GetNode()] = true
		}
	}
	for _, m := range g.cfg.State().Members() {
		if heard[m.GetName()] && blocked[m.GetName()] == nil {
			live = append(live, m.GetName())
		} else {
			silent = append(silent, m.GetName())
		}
	}
	return live, silent
}
