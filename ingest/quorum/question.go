package quorum

import (
	"context"
	"slices"
	"time"

	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/ring"
)

// coverVotes counts the replicas' responses on whether one sample duplicates the stored samples of
// another HA sender.
type coverVotes struct {
	covered, uncovered, failed uint8
	// decided is true once no further replica response can change the outcome.
	decided bool
	// why is the reason why the sample is not a duplicate. If replicas report different
	// reasons, it is the lowest peerpb.Outcome value.
	why uint8
	// needsLabels is true if a replica has asked for the query to be repeated with the series'
	// labels (ASK_WITH_LABELS).
	needsLabels bool
}

// outcome returns the result of the duplicate check for one sample, based on the responses so far.
// At least a quorum of replicas must have responded.
func (v *coverVotes) outcome(replicas, quorum int) peerpb.Outcome {
	switch {
	case int(v.covered) >= quorum:
		return peerpb.Outcome_STORED
	case v.needsLabels:
		return peerpb.Outcome_ASK_WITH_LABELS
	case v.covered > 0 && replicas-int(v.uncovered) >= quorum:
		// Whether the sample is a duplicate depends on a replica that has not responded, as during
		// a rolling restart, so the standby sender should wait longer.
		return peerpb.Outcome_SENDER_NOT_DUE
	default:
		return peerpb.Outcome(v.why)
	}
}

// Ask sends a coverage query: it asks the replicas whether the timestamps in r.Batch are covered,
// that is, whether another HA sender's stored samples make them duplicates (see wire.Asker). It
// stores nothing. The outcome for a timestamp is STORED if a quorum reports it as covered, FAILED
// if fewer than a quorum responded, and otherwise the reason why it is not covered. A sender counts
// as late if a scrape that was due before dueBefore has not arrived.
//
// A replica keeps its samples even if their slot has moved since. A coverage query is therefore
// valid at any revision of the cluster state, and is never resent.
func (q *Writer) Ask(ctx context.Context, r Request, dueBefore time.Time) []peerpb.Outcome {
	out := slices.Repeat([]peerpb.Outcome{peerpb.Outcome_FAILED}, r.Batch.Samples)
	table := r.View.RingOf(r.ID, r.Tenant)
	if table == nil {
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

// countCover counts one replica's response to a query for HA duplicates, and returns the number of
// samples whose outcome became final with it.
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

// sendersOf returns the HA sender ID of each series in a share, or a single ID if the whole write
// has one sender.
func (w *write) sendersOf(s *share) (ids []uint32) {
	if len(w.Senders) <= 1 {
		return w.Senders
	}
	ids = make([]uint32, 0, s.count())
	s.each(func(n uint32) { ids = append(ids, w.Senders[n]) })
	return ids
}
