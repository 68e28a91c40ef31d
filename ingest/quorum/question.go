package quorum

import (
	"context"
	"slices"
	"time"

	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/ring"
)

// coverVotes counts what the replicas answered for one time of a question.
type coverVotes struct {
	covered, uncovered, failed uint8
	// decided means that no further answer changes the result.
	decided bool
	// why is the lowest outcome that a replica gave for not covering it.
	why uint8
	// needsLabels means that a replica has answered ASK_WITH_LABELS.
	needsLabels bool
}

// outcome returns the outcome by the answers so far, which are at least a quorum.
func (v *coverVotes) outcome(replicas, quorum int) peerpb.Outcome {
	switch {
	case int(v.covered) >= quorum:
		return peerpb.Outcome_STORED
	case v.needsLabels:
		return peerpb.Outcome_ASK_WITH_LABELS
	case v.covered > 0 && replicas-int(v.uncovered) >= quorum:
		// A replica that has not answered would decide, as in a rolling restart: it is worth the longer wait.
		return peerpb.Outcome_SENDER_NOT_DUE
	default:
		return peerpb.Outcome(v.why)
	}
}

// Ask asks the replicas whether other senders' samples cover the times in r.Batch (see wire.Asker). It
// stores nothing. The outcome of a time is STORED if a quorum says so, FAILED if fewer than a quorum
// have answered, and otherwise why it is not covered. A sender is late with a scrape that was due before dueBefore.
//
// A replica that has covered a time keeps those samples whether or not its slot has moved since. So a question
// needs no revision, and is never sent again.
func (q *Writer) Ask(ctx context.Context, r Request, dueBefore time.Time) []peerpb.Outcome {
	out := slices.Repeat([]peerpb.Outcome{peerpb.Outcome_FAILED}, r.Batch.Samples)
	table := r.View.Ring(r.Tenant.Ring)
	if table == nil || table.Table == nil {
		return out
	}
	p := route(table, ring.TenantHash(r.ID), 0, r.Batch, nil, r.Frames)
	w := &write{Request: r, writer: q, replies: newReplyQueue(), question: true, dueBefore: dueBefore.UnixMilli()}
	defer w.end()
	w.sendShares(ctx, r.View, r.Tenant, p.shares)
	timeout := time.NewTimer(q.cfg.QuorumTimeout)
	defer timeout.Stop()
	votes := make([]coverVotes, len(out))
	for shares, undecided := len(p.shares), len(out); shares > 0 && undecided > 0; {
		select {
		case <-w.replies.wake:
			for _, reply := range w.replies.take() {
				shares--
				undecided -= w.countCover(&p, reply, votes, out)
			}
		case <-timeout.C:
			return out
		case <-ctx.Done():
			return out
		}
	}
	return out
}

// countCover counts one answer to a question, and returns how many times it has decided.
func (w *write) countCover(p *plan, r shareReply, votes []coverVotes, out []peerpb.Outcome) (decided int) {
	failed := r.err != nil || r.res.Status != peerpb.Status_DONE
	uncovered, index := r.res.GetOutcomes(), uint32(0)
	r.share.each(func(n uint32) {
		replicas, quorum := p.vote(n)
		s := w.Batch.Series[n]
		for k := s.First; k < s.First+s.Samples; k, index = k+1, index+1 {
			v := &votes[k]
			switch {
			case failed:
				v.failed++
			case len(uncovered) > 0 && uncovered[0].Index == index:
				if why := uint8(uncovered[0].Outcome); v.uncovered == 0 || why < v.why {
					v.why = why
				}
				v.uncovered++
				v.needsLabels = v.needsLabels || uncovered[0].Outcome == peerpb.Outcome_ASK_WITH_LABELS
				uncovered = uncovered[1:]
			default:
				v.covered++
			}
			if v.decided || int(v.covered+v.uncovered) < quorum {
				continue
			}
			out[k] = v.outcome(replicas, quorum)
			if v.decided = int(v.covered) >= quorum || int(v.uncovered+v.failed) > replicas-quorum; v.decided {
				decided++
			}
		}
	})
	return decided
}

// sendersOf lists the senders of a share's series, or their only one.
func (w *write) sendersOf(s *share) (ids []uint32) {
	if len(w.Senders) <= 1 {
		return w.Senders
	}
	ids = make([]uint32, 0, s.count())
	s.each(func(n uint32) { ids = append(ids, w.Senders[n]) })
	return ids
}
