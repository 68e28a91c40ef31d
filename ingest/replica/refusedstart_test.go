package replica

import (
	"encoding/binary"
	"slices"
	"testing"
	"time"

	"github.com/muster-metrics/muster/ingest/wire"
	"github.com/muster-metrics/muster/ingest/writetest"
	"github.com/muster-metrics/muster/proto/peerpb"
)

const tenantID = "team-a"

// The replicas that accept a new series store a zero sample at its start timestamp, so a replica
// that refuses the series must also record the start timestamp's minute for repair.
func TestTheMinuteOfARefusedStartTimestampIsRemembered(t *testing.T) {
	at := time.Now().UnixMilli()
	start := at - 5*time.Minute.Milliseconds()
	frames := binary.LittleEndian.AppendUint64(slices.Clone(writetest.Batch(t, writetest.Realistic(0, 1, at)).Frames), uint64(start))
	frames[0] |= 1 << 7 // sets the flag for an encoded series that ends with a start timestamp
	if r := wire.NewReader(frames); !r.Next() || r.Start() != start {
		t.Fatalf("the frame has no start timestamp: %v", r.Err())
	}
	var got []int64
	rep := New(Config{Refused: func(_ string, minutes []int64) { got = minutes }}, nil)
	rep.noteRefused(&peerpb.Share{Tenant: tenantID, Frames: frames}, []peerpb.Outcome{peerpb.Outcome_SERIES_LIMIT})
	if want := []int64{start / 60_000, at / 60_000}; !slices.Equal(got, want) {
		t.Errorf("remembered minutes %v, want %v", got, want)
	}
}
