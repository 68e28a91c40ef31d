package shiptest

import (
	"context"
	"errors"
	"slices"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/storage"

	"github.com/muster-metrics/muster/ship"
	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/tsdb"
)

// peers implements Members for one node.
type peers struct{ self *Member }

func (p peers) reach(call, node string) (*Member, error) {
	c := p.self.cluster
	n := c.Nodes[slices.IndexFunc(c.Nodes, func(n *Member) bool { return n.Config().Node == node })]
	if n.Down {
		return nil, errors.New("node is down")
	}
	return n, c.Fault(call, node)
}

func askPeers[A any](p peers, call string, ask func(*Member) A) map[string]A {
	out := map[string]A{}
	for _, n := range p.self.cluster.Nodes {
		if n == p.self {
			continue
		}
		var answer A
		if _, err := p.reach(call, n.Config().Node); err == nil {
			answer = ask(n)
		}
		out[n.Config().Node] = answer
	}
	return out
}

func (p peers) Offers(context.Context) map[string]ship.Offer {
	return askPeers(p, "offer", (*Member).Offer)
}

func (p peers) Holdings(_ context.Context, w layout.Window) map[string]ship.Holding {
	return askPeers(p, "holding", func(n *Member) ship.Holding { return n.Holding(w) })
}

// CanOutvote follows Replicate, in which any two nodes share a series.
func (peers) CanOutvote(_ layout.Window, absent []string) bool { return len(absent) > 1 }

func (p peers) Quorum(layout.Window) int { return min(2, len(p.self.cluster.Nodes)) }

func (p peers) MarkShipped(_ context.Context, node string, notice ship.Notice) error {
	n, err := p.reach("notice", node)
	if err != nil {
		return err
	}
	return n.MarkShipped(notice)
}

func (p peers) OpenBlock(ctx context.Context, node string, key tsdb.Key, id ulid.ULID) (storage.ChunkSeriesSet, error) {
	n, err := p.reach("open", node)
	if err != nil {
		return nil, err
	}
	set, block, err := n.OpenBlock(ctx, key, id)
	if err != nil {
		return storage.ErrChunkSeriesSet(err), nil
	}
	context.AfterFunc(ctx, func() { _ = block.Close() })
	return &stream{ChunkSeriesSet: set, fault: func() error { return n.cluster.Fault("series", node) }}, nil
}

// ErrSilentEnd makes a stream end early without an error.
var ErrSilentEnd = errors.New("silent end")

type stream struct {
	storage.ChunkSeriesSet
	fault func() error
	err   error
}

func (s *stream) Next() bool {
	s.err = s.fault()
	return s.err == nil && s.ChunkSeriesSet.Next()
}

func (s *stream) Err() error {
	if errors.Is(s.err, ErrSilentEnd) {
		return nil
	}
	return errors.Join(s.err, s.ChunkSeriesSet.Err())
}
