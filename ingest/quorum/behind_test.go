package quorum

import (
	"testing"

	"github.com/muster-metrics/muster/ingest/writetest"
	"github.com/muster-metrics/muster/proto/peerpb"
)

// A replica reports that its cluster state is too old just as the write completes, too late for the
// share to be resent. The share's samples must be recorded as missed.
func TestShareThatAWriteCannotSendAgainIsNoted(t *testing.T) {
	q := New(Config{Missed: NewMissed()}, nil)
	defer q.Close()
	batch := writetest.Batch(t, writetest.Samples(10, 60_000, 1))
	w := &write{Request: Request{Batch: batch}, writer: q, quorum: newTracker(batch), replies: newReplyQueue()}
	if !w.replies.put(shareReply{share: &share{store: 2, hi: 10, samples: 10}, res: &peerpb.ShareResult{Status: peerpb.Status_BEHIND}}) {
		t.Error("the write is closed before its end")
	}
	w.end()
	if got := writetest.Minutes(q.cfg.Missed.Answer(2, 0)); got != "1" {
		t.Errorf("noted minutes %q, want 1", got)
	}
}
