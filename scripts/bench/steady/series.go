package steady

import (
	"fmt"
	"math"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"google.golang.org/protobuf/encoding/protowire"
)

const (
	// Interval is the scrape interval.
	Interval = 15 * time.Second
	// targetSeries is the number of series of a target.
	targetSeries = 500
	// podLife is the time after which a kubelet's series are replaced. A tenth of all series thus ends per hour.
	podLife = 2 * time.Hour
)

var cpuModes = []string{"idle", "iowait", "irq", "nice", "softirq", "steal", "system", "user"}

// target is a scrape target. Four of five are node exporters, and the fifth is a kubelet with long labels.
type target struct {
	number     int
	generation int64    // of a kubelet's pods
	labels     [][]byte // the encoded fields of each series
}

func (t *target) isKubelet() bool { return t.number%5 == 4 }

func instanceOf(target int) string { return fmt.Sprintf("10.20.%d.%d:9100", target/200, target%200) }

// seriesLabels returns the labels of the target's series i.
func (t *target) seriesLabels(i int) labels.Labels {
	name := func(format string, n int) []string { return []string{model.MetricNameLabel, fmt.Sprintf(format, n)} }
	job := "node-exporter"
	var own []string
	switch {
	case t.isKubelet():
		job = "kubelet"
		pod := scramble(uint64(t.number)<<32 + uint64(t.generation)<<8 + uint64(i/50))
		app := (t.number + i/50) % 60
		service := fmt.Sprint("service-", app)
		own = append(name("container_resource_%d_total", i%50), "namespace", fmt.Sprint("team-", app%12), "container", service,
			"pod", fmt.Sprintf("%s-%016x", service, pod), "image", "images/"+service+":v1.24.3",
			"id", fmt.Sprintf("/kubepods/burstable/pod%016x%016x", scramble(pod), pod))
	case i < 64:
		own = []string{model.MetricNameLabel, "node_cpu_seconds_total", "cpu", fmt.Sprint(i / 8), "mode", cpuModes[i%8]}
	case i < 128:
		own = append(name("node_disk_operation_%d_total", i%16), "device", fmt.Sprintf("nvme%dn1", (i-64)/16))
	case i < 256:
		own = append(name("node_network_transfer_%d_total", i%32), "device", fmt.Sprint("eth", (i-128)/32))
	case i < 296:
		volume := (i - 256) / 8
		own = append(name("node_filesystem_%d_bytes", i%8), "device", fmt.Sprint("/dev/nvme0n1p", volume), "fstype", "ext4",
			"mountpoint", fmt.Sprint("/var/lib/volume", volume))
	default:
		own = name("node_memory_statistic_%d_bytes", i)
	}
	return labels.FromStrings(append(own, "cluster", "prod-eu-1", "env", "production", "instance", instanceOf(t.number), "job", job)...)
}

// Selectors returns selectors that divide all series into small parts.
func Selectors() (selectors []string) {
	seen := map[string]bool{}
	for _, t := range []target{{number: 0}, {number: 4}} {
		for i := range targetSeries {
			ls := t.seriesLabels(i)
			selector := fmt.Sprintf("%s{mode=%q}", ls.Get(model.MetricNameLabel), ls.Get("mode"))
			if !seen[selector] {
				seen[selector] = true
				selectors = append(selectors, selector)
			}
		}
	}
	return selectors
}

// setGeneration encodes the labels of all series.
func (t *target) setGeneration(generation int64) {
	t.generation = generation
	t.labels = make([][]byte, targetSeries)
	for i := range t.labels {
		t.seriesLabels(i).Range(func(l labels.Label) {
			t.labels[i] = appendField(t.labels[i], 1, appendField(appendField(nil, 1, []byte(l.Name)), 2, []byte(l.Value)))
		})
	}
}

// appendSeries appends a remote write request's field for each series, with a sample at each time.
func (t *target) appendSeries(request []byte, times []int64, valueOf func(series uint64, ms int64) float64) []byte {
	var series, sample []byte
	for i, encoded := range t.labels {
		series = append(series[:0], encoded...)
		for _, ms := range times {
			sample = protowire.AppendTag(sample[:0], 1, protowire.Fixed64Type)
			sample = protowire.AppendFixed64(sample, math.Float64bits(valueOf(uint64(t.number*targetSeries+i), ms)))
			sample = protowire.AppendTag(sample, 2, protowire.VarintType)
			sample = protowire.AppendVarint(sample, uint64(ms))
			series = appendField(series, 2, sample)
		}
		request = appendField(request, 1, series)
	}
	return request
}

func appendField(b []byte, number protowire.Number, content []byte) []byte {
	return protowire.AppendBytes(protowire.AppendTag(b, number, protowire.BytesType), content)
}

func staleMarker(uint64, int64) float64 { return math.Float64frombits(value.StaleNaN) }

// valueAt returns a sample's value. Of ten series, three are counters, one is a noisy gauge, and six are constant.
func valueAt(series uint64, age time.Duration) float64 {
	kind := scramble(series + 1)
	rate := 2 + kind>>8%2000
	noise := scramble(kind+uint64(age.Milliseconds())) % rate
	count := uint64(age/Interval)*rate + noise
	switch kind % 10 {
	case 0:
		return float64(count) / 100
	case 1, 2:
		return float64(count)
	case 3:
		return float64((100_000 + noise) * 4096)
	case 4, 5:
		return float64(rate)
	default:
		return 0
	}
}

// scramble is a fast hash function.
func scramble(x uint64) uint64 {
	const goldenRatio = 0x9e3779b97f4a7c15
	x = (x ^ x>>31) * goldenRatio
	x = (x ^ x>>29) * goldenRatio
	return x ^ x>>32
}
