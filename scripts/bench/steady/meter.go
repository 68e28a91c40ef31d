package steady

import (
	"context"
	"sync"
	"time"

	"github.com/prometheus/procfs"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
)

const (
	sampleEvery = 500 * time.Millisecond
	mebibyte    = 1 << 20
)

// Phase is the cost of a system during some time. Sizes are MiB of RSS.
type Phase struct {
	Anon, AnonPeak float64 // the mean and the maximum
	File, FilePeak float64
	CPU, Duration  time.Duration
}

// Millicores returns the mean CPU usage.
func (p Phase) Millicores() float64 { return 1000 * p.CPU.Seconds() / p.Duration.Seconds() }

// Meter measures the processes of a system in consecutive phases. It needs Linux, and is safe for concurrent use.
type Meter struct {
	mu      sync.Mutex
	cpu     map[int]time.Duration // at the last sample, by process ID
	began   time.Time
	sum     Phase
	samples float64
}

// Watch adds a process. All the CPU time that it has used counts for the current phase.
func (m *Meter) Watch(pid int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.cpu == nil {
		m.cpu = map[int]time.Duration{}
	}
	m.cpu[pid] = 0
}

// Run samples the processes until ctx ends.
func (m *Meter) Run(ctx context.Context) {
	for fleet.Rest(ctx, sampleEvery) == nil {
		m.mu.Lock()
		m.sample()
		m.mu.Unlock()
	}
}

// sample requires m.mu to be held. It forgets the processes that have exited.
func (m *Meter) sample() {
	var anon, file float64
	for pid, before := range m.cpu {
		status, cpu, err := readProcess(pid)
		if err != nil {
			delete(m.cpu, pid)
			continue
		}
		anon += float64(status.RssAnon) / mebibyte
		file += float64(status.RssFile) / mebibyte
		m.sum.CPU += cpu - before
		m.cpu[pid] = cpu
	}
	m.samples++
	m.sum.Anon += anon
	m.sum.File += file
	m.sum.AnonPeak = max(m.sum.AnonPeak, anon)
	m.sum.FilePeak = max(m.sum.FilePeak, file)
}

func readProcess(pid int) (procfs.ProcStatus, time.Duration, error) {
	p, err := procfs.NewProc(pid)
	if err != nil {
		return procfs.ProcStatus{}, 0, err
	}
	status, err := p.NewStatus()
	if err != nil {
		return status, 0, err
	}
	usage, err := fleet.UsageOf(pid)
	return status, usage.CPU(), err
}

// Next returns the phase that ends now, and starts another.
func (m *Meter) Next() Phase {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.sample()
	p := m.sum
	p.Anon /= m.samples
	p.File /= m.samples
	p.Duration = time.Since(m.began)
	m.began, m.sum, m.samples = time.Now(), Phase{}, 0
	return p
}
