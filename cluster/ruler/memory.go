package ruler

import (
	"fmt"
	"sync"

	"github.com/dustin/go-humanize"
	"github.com/prometheus/prometheus/promql"
)

// Memory of a recorded series and of an alert, apart from their labels.
const seriesOverhead, alertOverhead = 160, 600

// memory limits the results and alerts that rules hold. A tenant may use as much as remains free, so there is
// always room for another tenant.
type memory struct {
	limit int64

	mu      sync.Mutex
	used    int64
	tenants map[string]int64
}

// A holding is the memory that one rule uses.
type holding struct {
	memory *memory
	tenant string
	bytes  int64
}

// reserve raises the holding to the given size, if that fits.
func (h *holding) reserve(bytes int64) error {
	m := h.memory
	m.mu.Lock()
	defer m.mu.Unlock()
	more := bytes - h.bytes
	if more <= 0 {
		return nil
	}
	if free := max(m.limit-m.used-m.tenants[h.tenant], 0) / 2; m.limit > 0 && more > free {
		return fmt.Errorf("the results need %s of memory, and the tenant's rules have %s left: return fewer series, or raise --memory-budget",
			humanize.IBytes(uint64(bytes)), humanize.IBytes(uint64(free+h.bytes)))
	}
	h.add(more)
	return nil
}

// set records memory that is already in use.
func (h *holding) set(bytes int64) {
	h.memory.mu.Lock()
	defer h.memory.mu.Unlock()
	h.add(bytes - h.bytes)
}

func (h *holding) add(bytes int64) {
	m := h.memory
	h.bytes += bytes
	m.used += bytes
	m.tenants[h.tenant] += bytes
	if m.tenants[h.tenant] == 0 {
		delete(m.tenants, h.tenant)
	}
}

func sampleBytes(s promql.Sample) int64 {
	bytes := seriesOverhead + int64(s.Metric.ByteSize())
	if s.H != nil {
		bytes += int64(s.H.Size())
	}
	return bytes
}

func vectorBytes(v promql.Vector) (bytes int64) {
	for _, s := range v {
		bytes += sampleBytes(s)
	}
	return bytes
}
