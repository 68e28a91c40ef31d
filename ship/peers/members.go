// Package peers connects a node's shipper to the shippers of the other members, so that one of
// them can merge and upload the blocks of all. Package ship describes the protocol.
//
// Lists of blocks and notices are exchanged as reports (package fanout), and the blocks' series are
// streamed by the Read service. A member without a bucket only votes.
package peers

import (
	"context"
	"math"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/storage"
	"google.golang.org/grpc"

	"github.com/muster-metrics/muster/cluster/coverage"
	"github.com/muster-metrics/muster/cluster/fanout"
	"github.com/muster-metrics/muster/cluster/read"
	"github.com/muster-metrics/muster/cluster/repair"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/ship"
	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/tsdb"
)

// timeout is how long to wait for a member's response. It is generous, because leaving out a busy
// member can cause an extra upload.
const timeout = 30 * time.Second

// reportTimeout is short, because a listing waits for it, and the next listing asks again.
const reportTimeout = 5 * time.Second

// Dial connects to a member's cluster port.
type Dial func(ctx context.Context, node string) (*grpc.ClientConn, error)

// Members implements ship.Members. Connect must be called before the shipper runs.
type Members struct {
	self     string
	dial     Dial
	group    *fanout.Group
	state    func() *state.State
	offers   fanout.Call[struct{}, ship.Offer]
	holdings fanout.Call[layout.Window, ship.Holding]
	notices  fanout.Call[ship.Notice, struct{}]
	reports  fanout.Call[map[string]int64, *ship.UploadReport]
}

// Connect registers the handlers through which other members call the local shipper.
func (m *Members) Connect(local *ship.Shipper, group *fanout.Group, reader *read.Reader, dial Dial, st func() *state.State) {
	m.self, m.dial, m.state = group.Self(), dial, st
	m.group = group
	m.offers = fanout.Handle(group, "ship-offer", func(context.Context, struct{}) (ship.Offer, error) {
		return local.Offer(), nil
	}).Within(timeout)
	m.holdings = fanout.Handle(group, "ship-holding", func(_ context.Context, w layout.Window) (ship.Holding, error) {
		return local.Holding(w), nil
	}).Within(timeout)
	m.notices = fanout.Handle(group, "ship-notice", func(_ context.Context, n ship.Notice) (struct{}, error) {
		return struct{}{}, local.MarkShipped(n)
	}).Within(timeout)
	m.reports = fanout.Handle(group, "ship-uploads", func(_ context.Context, heard map[string]int64) (*ship.UploadReport, error) {
		return local.Report(heard[m.self]), nil
	}).Within(reportTimeout)
	reader.ServeBlocks(local.OpenBlock)
}

// ServeVotes lets a node without a bucket respond to builders. The voter comes from ship.NewVoter.
func ServeVotes(voter *ship.Shipper, group *fanout.Group, reader *read.Reader) {
	reader.ServeBlocks(voter.OpenBlock)
	fanout.Handle(group, "ship-holding", func(_ context.Context, w layout.Window) (ship.Holding, error) {
		return voter.Holding(w), nil
	})
	fanout.Handle(group, "ship-uploads", func(context.Context, map[string]int64) (*ship.UploadReport, error) {
		return &ship.UploadReport{AppliedMs: math.MaxInt64}, nil
	})
}

// Reports returns listing.Audit.Members, including this node. The argument is catalogue.Header.Heard.
func (m *Members) Reports(ctx context.Context, heard map[string]int64) map[string]*ship.UploadReport {
	return askOthers(ctx, "", m.reports, heard, func(string) bool { return true })
}

// CanOutvote implements ship.Members.
func (m *Members) CanOutvote(w layout.Window, absent []string) bool {
	st := m.state()
	t := st.TenantWithData(w.Tenant)
	return t != nil && coverage.CanOutvote(st, t, coverage.PeriodOf(w.MinTime, w.MaxTime-1), time.Now().UnixMilli(), absent)
}

// Quorum implements ship.Members.
func (m *Members) Quorum(w layout.Window) int {
	st, now, quorum := m.state(), time.Now().UnixMilli(), 1
	t := st.TenantWithData(w.Tenant)
	if t == nil {
		return quorum
	}
	v := coverage.View{State: st, Now: now, Tenant: w.Tenant, Copies: func(ring.Store) []coverage.Copy { return nil }}
	for _, s := range coverage.UnexpiredSources(st, t, coverage.PeriodOf(w.MinTime, w.MaxTime-1), now, min(now, w.MinTime)) {
		for _, part := range v.Judge(s) {
			if part.Span != nil {
				quorum = max(quorum, part.Span.Quorum)
			} else if s.Ring != nil { // the epoch is no longer known
				quorum = max(quorum, s.Ring.Quorum())
			}
		}
	}
	return quorum
}

// Offers implements ship.Members.
func (m *Members) Offers(ctx context.Context) map[string]ship.Offer {
	return askOthers(ctx, m.self, m.offers, struct{}{}, func(string) bool { return true })
}

// Holdings implements ship.Members. It asks the nodes that a query of the window would read. Any other
// node with a block of the window later uploads the samples that are still missing.
func (m *Members) Holdings(ctx context.Context, w layout.Window) map[string]ship.Holding {
	st := m.state()
	t := st.TenantWithData(w.Tenant)
	stores := coverage.Stores(st, t, coverage.PeriodOf(w.MinTime, w.MaxTime))
	return askOthers(ctx, m.self, m.holdings, w, func(node string) bool {
		return len(stores) == 0 || stores[state.StoreOf(st.Member(node).GetStore())]
	})
}

func askOthers[Q, A any](ctx context.Context, self string, q fanout.Call[Q, A], query Q, selected func(node string) bool) map[string]A {
	answers, missing := q.DoSome(ctx, query, func(node string) bool { return node != self && selected(node) })
	out := map[string]A{}
	for _, node := range missing {
		var none A
		out[node] = none
	}
	for _, a := range answers {
		out[a.Node] = a.Body
	}
	return out
}

// OpenBlock implements ship.Members.
func (m *Members) OpenBlock(ctx context.Context, node string, key tsdb.Key, id ulid.ULID) (storage.ChunkSeriesSet, error) {
	conn, err := m.dial(ctx, node)
	if err != nil {
		return nil, err
	}
	watched := repair.WithRecvTimeout(conn, func() bool { return m.group.Blocked(node) != nil })
	// ExactNames is a remnant for 0.9.0, which otherwise omits the label exported.Mark.
	return read.SelectRemote(ctx, watched, &peerpb.SelectRequest{Tenant: key.Tenant, Incarnation: key.Incarnation, Block: id[:], ExactNames: true})
}

// MarkShipped implements ship.Members.
func (m *Members) MarkShipped(ctx context.Context, node string, n ship.Notice) error {
	_, err := m.notices.Do(ctx, node, n)
	return err
}
