package memory

import "runtime/metrics"

const collectionsMetric = "/gc/cycles/total:gc-cycles"

// Stats holds the Go runtime's memory statistics. Sizes are in bytes.
type Stats struct {
	Collections      uint64 // completed garbage collections
	Allocated, Freed int64  // since the start of the process
	Live             int64  // heap objects that the last collection found in use
	Objects          int64  // heap objects, including garbage
	Goal             int64  // heap size at which the next collection should end
	Overhead         int64  // stacks and the runtime's own data structures
}

// InUse returns the memory that the runtime cannot release, as of the last collection. The thresholds apply to it.
func (s Stats) InUse() int64 { return s.Live + s.Overhead }

// Read returns the statistics of this process.
func Read() Stats {
	s := []metrics.Sample{
		{Name: collectionsMetric},
		{Name: "/gc/heap/allocs:bytes"},
		{Name: "/gc/heap/frees:bytes"},
		{Name: "/gc/heap/live:bytes"},
		{Name: "/gc/heap/goal:bytes"},
		{Name: "/memory/classes/total:bytes"},
		{Name: "/memory/classes/heap/objects:bytes"},
		{Name: "/memory/classes/heap/unused:bytes"},
		{Name: "/memory/classes/heap/free:bytes"},
		{Name: "/memory/classes/heap/released:bytes"},
	}
	metrics.Read(s)
	stats := Stats{
		Collections: s[0].Value.Uint64(),
		Allocated:   int64(s[1].Value.Uint64()),
		Freed:       int64(s[2].Value.Uint64()),
		Live:        int64(s[3].Value.Uint64()),
		Goal:        int64(s[4].Value.Uint64()),
		Overhead:    int64(s[5].Value.Uint64()),
		Objects:     int64(s[6].Value.Uint64()),
	}
	for _, heap := range s[6:] {
		stats.Overhead -= int64(heap.Value.Uint64())
	}
	return stats
}

// Collections returns the number of completed garbage collections. It is cheaper than Read.
func Collections() uint64 {
	s := []metrics.Sample{{Name: collectionsMetric}}
	metrics.Read(s)
	return s[0].Value.Uint64()
}
