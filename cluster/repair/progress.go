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

// progress tracks the progress of a repair or copying for status reports.
type progress struct {
	mu     sync.Mutex
	report *clusterpb.Repair // nil if no samples are missing
	start  time.Time         // when the current repair or copying started, for the time estimate
}

// Progress returns the progress of this store's repair, or nil if no samples are missing.
func (h *fetcher) Progress() *clusterpb.Repair { return h.progress.get() }

func (p *progress) get() *clusterpb.Repair {
	p.mu.Lock()
	defer p.mu.Unlock()
	return proto.CloneOf(p.report)
}

// begin resets the progress and sets the total number of minutes to compare.
func (p *progress) begin(minutes int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.report == nil {
		p.report = &clusterpb.Repair{SinceMs: time.Now().UnixMilli()}
	}
	p.report.Minutes, p.report.DoneMinutes, p.report.LeftMs, p.start = int64(minutes), 0, 0, time.Now()
}

// step records that the given number of minutes has been repaired, and updates the time estimate.
func (p *progress) step(minutes int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.report.DoneMinutes += int64(minutes)
	p.report.HeldUpBy = ""
	left := p.report.Minutes - p.report.DoneMinutes
	p.report.LeftMs = time.Since(p.start).Milliseconds() * left / max(p.report.DoneMinutes, 1)
}

func (p *progress) add(samples uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.report != nil {
		p.report.Samples += int64(samples)
	}
}

// maxReason is the maximum length in bytes of the error text sent in heartbeats.
const maxReason = 200

func (p *progress) setError(err error) {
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
		Name: "muster_repair_lacking_minutes", Help: "Number of minutes for which this node may be missing samples and that it still has to compare with other replicas.",
	}, func() float64 { r := p.get(); return float64(r.GetMinutes() - r.GetDoneMinutes()) })
	return &metrics{
		samples: auto.NewCounter(prometheus.CounterOpts{
			Name: "muster_repair_samples_total", Help: "Samples that this node missed and fetched from other replicas.",
		}),
		failures: auto.NewCounter(prometheus.CounterOpts{
			Name: "muster_repair_failures_total", Help: "Repair and copying attempts that could not fetch all missing samples and had to be retried.",
		}),
	}
}
