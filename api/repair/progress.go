package repair

import (
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"google.golang.org/protobuf/proto"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// progress is how far the healer is, for people.
type progress struct {
	mu     sync.Mutex
	report *clusterpb.Repair // nil: nothing lacks
	began  time.Time         // of the first step
}

// Progress is how far this node's store is with fetching what it lacks; nil: it lacks nothing.
func (h *Healer) Progress() *clusterpb.Repair { return h.progress.get() }

func (p *progress) get() *clusterpb.Repair {
	p.mu.Lock()
	defer p.mu.Unlock()
	return proto.CloneOf(p.report)
}

// begin says that so many minutes have to be compared.
func (p *progress) begin(minutes int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.report == nil {
		p.report = &clusterpb.Repair{SinceMs: time.Now().UnixMilli()}
	}
	p.report.Minutes, p.report.DoneMinutes, p.report.LeftMs, p.began = int64(minutes), 0, 0, time.Now()
}

// step says that some minutes are equal.
func (p *progress) step(minutes int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.report.DoneMinutes += int64(minutes)
	p.report.HeldUpBy = ""
	left := p.report.Minutes - p.report.DoneMinutes
	p.report.LeftMs = time.Since(p.began).Milliseconds() * left / max(p.report.DoneMinutes, 1)
}

func (p *progress) add(samples uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.report != nil {
		p.report.Samples += int64(samples)
	}
}

// maxReason bounds a reason in heartbeats.
const maxReason = 200

func (p *progress) holdUp(err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.report != nil {
		text := strings.Join(strings.Fields(err.Error()), " ")
		p.report.HeldUpBy = strings.ToValidUTF8(text[:min(len(text), maxReason)], "")
	}
}

func (p *progress) end() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.report = nil
}

type metrics struct {
	samples, failures prometheus.Counter
}

func newMetrics(reg prometheus.Registerer, p *progress) *metrics {
	auto := promauto.With(reg)
	auto.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "muster_repair_lacking_minutes", Help: "Minutes of which this node may lack samples, and which it compares with other replicas.",
	}, func() float64 { r := p.get(); return float64(r.GetMinutes() - r.GetDoneMinutes()) })
	return &metrics{
		samples: auto.NewCounter(prometheus.CounterOpts{
			Name: "muster_repair_samples_total", Help: "Samples that this node missed and fetched from other replicas.",
		}),
		failures: auto.NewCounter(prometheus.CounterOpts{
			Name: "muster_repair_failures_total", Help: "How often this node could not fetch all that it missed, and had to try again.",
		}),
	}
}
