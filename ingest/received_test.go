package ingest

import (
	"strings"
	"testing"

	"github.com/klauspost/compress/s2"

	"github.com/muster-metrics/muster/ingest/peer"
	"github.com/muster-metrics/muster/ingest/wire"
	"github.com/muster-metrics/muster/ingest/writetest"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/scripts/testkit"
)

func TestDamagedPackedFramesAreRefused(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newBed(t, 1, nil)
		b.show(10, writetest.Table(t, 64, 1, 1, 1, 5))
		n := b.nodes[0]
		id := n.id()
		block := s2.Encode(nil, writetest.Batch(t, writetest.Samples(100, now(), 1)).Frames)
		for name, share := range map[string]*peerpb.Share{
			"cut off":              {Packed: block[:len(block)-3]},
			"no block":             {Packed: []byte("\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff")},
			"more than may be":     {Packed: []byte{0x80, 0x80, 0x80, 0x80, 0x0f, 0x00}},
			"beside others":        {Packed: block, Frames: []byte{1}},
			"other than announced": {Packed: s2.Encode(nil, []byte("no frames"))},
		} {
			in := &peer.Received{}
			in.Packed, in.Frames = share.Packed, share.Frames
			in.Tenant, in.Incarnation, in.Ring, in.Store, in.Seen, in.Need, in.Samples = tenantID, 1, 1, id[:], 10, 5, 100
			if res := n.ing.replica.Receive(t.Context(), in); res.Status != peerpb.Status_UNAVAILABLE || !strings.Contains(res.Detail, wire.ErrFrame.Error()) {
				t.Errorf("%s: %v", name, res)
			}
		}
		if n.storage.count(tenantID) != 0 {
			t.Error("something was stored")
		}
	})
}
