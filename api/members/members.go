package members

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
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

// maxAnswer bounds a member's answer.
const maxAnswer = 32 << 20

// Config configures a Group. Self, State, Health and Dial are required.
type Config struct {
	// Self is this node's name.
	Self  string
	State func() *state.State
	// Health is what this node knows of the members.
	Health func() []*clusterpb.Health
	// Dial connects to a member's door.
	Dial func(ctx context.Context, node string) (*grpc.ClientConn, error)
	// Timeout is how long a member may take. Default 3s.
	Timeout time.Duration
}

// Group is the members of the cluster. It is also the service that answers the others.
type Group struct {
	peerpb.UnimplementedReportsServer
	cfg      Config
	subjects map[string]func(ctx context.Context, query []byte) ([]byte, error)
}

// New makes a Group without questions.
func New(cfg Config) *Group {
	cfg.Timeout = cmp.Or(cfg.Timeout, 3*time.Second)
	return &Group{cfg: cfg, subjects: map[string]func(context.Context, []byte) ([]byte, error){}}
}

// Self returns this node's name.
func (g *Group) Self() string { return g.cfg.Self }

// Register adds the service to the member door's gRPC server.
func (g *Group) Register(to grpc.ServiceRegistrar) { peerpb.RegisterReportsServer(to, g) }

// Get answers another member.
func (g *Group) Get(ctx context.Context, r *peerpb.ReportRequest) (*peerpb.ReportResponse, error) {
	answer, ok := g.subjects[r.GetSubject()]
	if !ok {
		return nil, status.Errorf(codes.NotFound, "this version has no report on %s", state.Quote(r.GetSubject()))
	}
	out, err := answer(ctx, r.GetQuery())
	if err != nil {
		return nil, err
	}
	return &peerpb.ReportResponse{Answer: out}, nil
}

// Question is a question that every member can answer for itself.
type Question[Q, A any] struct {
	group    *Group
	subject  string
	timeout  time.Duration
	here     func(ctx context.Context, query Q) (A, error)
	absences *absences
}

// Handle adds a question. here is this node's answer; it may run concurrently. All questions
// are added before Register.
func Handle[Q, A any](g *Group, subject string, here func(ctx context.Context, query Q) (A, error)) Question[Q, A] {
	g.subjects[subject] = func(ctx context.Context, raw []byte) ([]byte, error) {
		var query Q
		if err := json.Unmarshal(raw, &query); err != nil {
			return nil, status.Errorf(codes.InvalidArgument, "%s: %v", subject, err)
		}
		answer, err := here(ctx, query)
		if err != nil {
			return nil, err
		}
		return json.Marshal(answer)
	}
	return Question[Q, A]{group: g, subject: subject, timeout: g.cfg.Timeout, here: here, absences: &absences{}}
}

// Within returns the question with another timeout than that of the group, for answers that
// take long to compute.
func (q Question[Q, A]) Within(timeout time.Duration) Question[Q, A] {
	q.timeout = timeout
	return q
}

// Apart returns the same question for another group of callers: a member that has not answered one
// group yet is still asked for the other.
func (q Question[Q, A]) Apart() Question[Q, A] {
	q.absences = &absences{}
	return q
}

// Ask asks one member.
func (q Question[Q, A]) Ask(ctx context.Context, node string, query Q) (A, error) {
	ctx, cancel := context.WithTimeout(ctx, q.timeout)
	defer cancel()
	return q.ask(ctx, node, query)
}

func (q Question[Q, A]) ask(ctx context.Context, node string, query Q) (answer A, err error) {
	g := q.group
	if node == g.cfg.Self {
		return q.here(ctx, query)
	}
	raw, err := json.Marshal(query)
	if err != nil {
		return answer, err
	}
	conn, err := g.cfg.Dial(ctx, node)
	if err != nil {
		return answer, fmt.Errorf("ask %s: %w", node, err)
	}
	resp, err := peerpb.NewReportsClient(conn).Get(ctx, &peerpb.ReportRequest{Subject: q.subject, Query: raw}, grpc.MaxCallRecvMsgSize(maxAnswer))
	if err != nil {
		return answer, fmt.Errorf("ask %s: %w", node, err)
	}
	if err := json.Unmarshal(resp.GetAnswer(), &answer); err != nil {
		return answer, fmt.Errorf("the answer of %s: %w", node, err)
	}
	return answer, nil
}

// Answer is what one member said.
type Answer[A any] struct {
	Node string
	Body A
}

// AskAll asks all members at once and returns their answers by name. missing are the names of
// those without one. Members that have been silent for a while are not asked, nor those that have
// not answered an earlier report yet.
func (q Question[Q, A]) AskAll(ctx context.Context, query Q) (answers []Answer[A], missing []string) {
	live, missing := q.group.Live()
	var mu sync.Mutex
	var asked sync.WaitGroup
	for _, node := range live {
		asked.Go(func() {
			body, err := q.askInTime(ctx, node, query)
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				missing = append(missing, node)
				return
			}
			answers = append(answers, Answer[A]{node, body})
		})
	}
	asked.Wait()
	slices.Sort(missing)
	slices.SortFunc(answers, func(a, b Answer[A]) int { return cmp.Compare(a.Node, b.Node) })
	return answers, missing
}

// Share is how many entries of a list each member may send, so that the whole answer has about
// total: at least `least`, because the entries that are wanted are not spread evenly.
func (g *Group) Share(total, least int) int {
	live, _ := g.Live()
	return max(total/max(len(live), 1), least)
}

// Live returns the members that were heard lately, this node among them, and the silent ones.
func (g *Group) Live() (live, silent []string) {
	heard := map[string]bool{g.cfg.Self: true}
	for _, h := range g.cfg.Health() {
		if health.HeardWithin(h, health.ContactTimeout(h)) {
			heard[h.GetReport().GetNode()] = true
		}
	}
	for _, m := range g.cfg.State().Members() {
		if heard[m.GetName()] {
			live = append(live, m.GetName())
		} else {
			silent = append(silent, m.GetName())
		}
	}
	return live, silent
}
