package ingest

import (
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"

	"github.com/muster-metrics/muster/ingest/admit"
	"github.com/muster-metrics/muster/ingest/writetest"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// A node over its memory budget refuses writes without reading them, and refuses shares. The other
// replicas form the quorum, and the coordinator records the samples that the node missed.
func TestNodeOverItsMemoryBudgetRefusesEarly(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		var held atomic.Int64
		b := newBed(t, 3, func(c *Config) {
			c.MemoryBudget = 1 << 30
			c.MemoryInUse = func(bool) int64 { return held.Load() }
		})
		b.show(10, writetest.Table(t, 64, 3, 3, 2, 5))
		n := b.nodes[1]
		held.Store(1 << 30)
		n.ing.admission.Memory.Check(time.Now())
		read := false
		w := n.post(writetest.Samples(10, now(), 1), func(r *http.Request) {
			from := r.Body
			r.Body = readerFunc{func(p []byte) (int, error) { read = true; return from.Read(p) }, from.Close}
		})
		if w.Code != http.StatusServiceUnavailable || w.Header().Get("Retry-After") == "" || !strings.Contains(w.Body.String(), "this node uses 1024 MiB of 1024 MiB") {
			t.Errorf("%d %s", w.Code, w.Body)
		}
		if read {
			t.Error("the body was read")
		}
		b.nodes[0].mustPost(writetest.Samples(10, now(), 1), http.StatusNoContent)
		testkit.Until(t, "the third has it", func() bool { return b.nodes[2].storage.count(tenantID) == 10 })
		testkit.Until(t, "what it refused is noted", func() bool { return b.nodes[0].ing.cfg.Missed.Stores()[n.store] == 1 })
		if got := n.storage.count(tenantID); got != 0 {
			t.Errorf("a node over its budget stores %d samples", got)
		}
		if got, err := testutil.GatherAndCount(n.reg, "muster_ingest_gate_inside", "muster_ingest_memory_held_bytes"); got != 5 || err != nil {
			t.Errorf("%d metrics, %v", got, err)
		}
		held.Store(0)
		n.ing.admission.Memory.Check(time.Now())
		n.mustPost(writetest.Samples(10, now()+1, 1), http.StatusNoContent)
	})
}

type readerFunc struct {
	read  func([]byte) (int, error)
	close func() error
}

func (r readerFunc) Read(p []byte) (int, error) { return r.read(p) }
func (r readerFunc) Close() error               { return r.close() }

func TestBoundsFollowTheMemoryBudget(t *testing.T) {
	c := Config{Config: admit.Config{MemoryBudget: 256 << 20}}.withDefaults()
	if c.MaxRequestBytes != 16<<20 || c.MaxDecodedBytes != 16<<20 || c.InflightBytes != 32<<20 || c.PeerBytes != 16<<20 {
		t.Errorf("%+v", c)
	}
	if c := (Config{}).withDefaults(); c.MaxDecodedBytes != 128<<20 || c.InflightBytes != 256<<20 || c.PeerBytes != 128<<20 {
		t.Errorf("without a budget: %+v", c)
	}
}
