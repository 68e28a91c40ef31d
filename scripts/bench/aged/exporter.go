package aged

import (
	"fmt"
	"strconv"

	"github.com/prometheus/prometheus/model/labels"
)

// shape describes the values of a series. They are whole numbers of a unit, which is multiple/divisor.
type shape struct {
	isCounter         bool
	level             int64  // first value in units; a gauge stays near it
	change            int64  // typical change in units
	percent           uint64 // share of the scrapes in which the value changes
	most              int64  // highest value in units, or 0
	resetEvery        uint64 // mean number of samples between two resets of a counter, or 0
	multiple, divisor float64
}

func constant(level int64) shape { return gauge(level, 0, 0) }

func gauge(level, change int64, percent uint64) shape {
	return shape{level: level, change: change, percent: percent, multiple: 1, divisor: 1}
}

func counter(change int64, percent uint64) shape {
	return shape{isCounter: true, change: change, percent: percent, multiple: 1, divisor: 1}
}

func (s shape) inPages() shape {
	s.multiple = 4096
	return s
}

func (s shape) dividedBy(divisor float64) shape {
	s.divisor = divisor
	return s
}

// exporter collects the series of one host.
type exporter struct {
	host   int
	series []*series
}

func instance(host int) string { return fmt.Sprintf("host%d:9100", host) }

func (e *exporter) add(isDense bool, name string, values shape, pairs ...string) {
	pairs = append(pairs, "__name__", name, "job", "node", "instance", instance(e.host))
	times := schedule{offset: int64(e.host) * scrapeGap, interval: scrapeInterval, oldInterval: blockRange}
	if isDense {
		times.oldInterval = scrapeInterval
	}
	e.series = append(e.series, &series{labels: labels.FromStrings(pairs...), shape: values, schedule: times})
}

func nodeExporters() (all []*series) {
	for host := range hosts {
		all = append(all, seriesOf(host)...)
	}
	return all
}

func seriesOf(host int) []*series {
	e := exporter{host: host}
	e.addDashboard(host == 0)
	e.add(true, "http_requests_total", counter(1000, 100), "code", "200")
	e.add(true, "http_requests_total", counter(5, 90), "code", "404")
	e.add(true, "http_requests_total", counter(2, 10), "code", "500")
	e.add(false, "node_uname_info", constant(1), "nodename", "host"+strconv.Itoa(host), "sysname", "Linux", "machine", "x86_64", "release", "6.1.0")
	e.addUnqueried()
	return e.series
}

// addDashboard adds the series that the graphs and gauges of a host's overview read.
func (e *exporter) addDashboard(isDense bool) {
	for mode, ticks := range map[string]shape{
		"idle": counter(1050, 100), "user": counter(320, 100), "system": counter(110, 100), "iowait": counter(12, 80),
		"softirq": counter(6, 90), "steal": counter(2, 30), "nice": counter(4, 2), "irq": constant(0),
	} {
		for cpu := range 4 {
			e.add(isDense, "node_cpu_seconds_total", ticks.dividedBy(100), "cpu", strconv.Itoa(cpu), "mode", mode)
		}
	}
	for kind, pages := range map[string]shape{
		"MemTotal": constant(6 << 20), "MemFree": gauge(5e6, 32_000, 100), "MemAvailable": gauge(55e5, 32_000, 100),
		"Cached": gauge(4e5, 16_000, 100), "Buffers": gauge(15_000, 500, 100), "SReclaimable": gauge(40_000, 250, 95),
		"SwapTotal": constant(0), "SwapFree": constant(0),
	} {
		e.add(isDense, "node_memory_"+kind+"_bytes", pages.inPages())
	}
	for name, bytes := range map[string]int64{"node_network_receive_bytes_total": 1e7, "node_network_transmit_bytes_total": 50_000} {
		e.add(isDense, name, counter(bytes, 30), "device", "eth0")
		e.add(isDense, name, constant(0), "device", "eth1")
		e.add(isDense, name, constant(0), "device", "eth2")
	}
	for kind, pages := range map[string]shape{"size": constant(64 << 20), "avail": gauge(2e7, 32_000, 100)} {
		e.add(isDense, "node_filesystem_"+kind+"_bytes", pages.inPages(), "device", "/dev/sda1", "fstype", "ext4", "mountpoint", "/")
	}
	for resource, microseconds := range map[string]int64{"cpu": 8e6, "io": 3e5, "memory": 1e4} {
		e.add(isDense, "node_pressure_"+resource+"_waiting_seconds_total", counter(microseconds, 100).dividedBy(1e6))
	}
	e.add(isDense, "node_load1", gauge(400, 20, 100).dividedBy(100))
	e.add(isDense, "node_time_seconds", counter(15e5, 100).dividedBy(1e5))
	e.add(isDense, "node_boot_time_seconds", constant(17e8))
}

// addUnqueried adds series with the mix of values of a real exporter, where about three in five never change.
func (e *exporter) addUnqueried() {
	for _, family := range []struct {
		name          string // format with the metric's number
		metrics, each int
		label         string
		values        shape
	}{
		{"node_netstat_errors_%d", 88, 1, "", constant(0)},
		{"node_network_errors_%d_total", 37, 3, "device", constant(0)},
		{"node_limit_%d_bytes", 35, 1, "", constant(1 << 30)},
		{"node_disk_limit_%d", 18, 2, "device", constant(512)},
		{"node_collector_%d_success", 1, 45, "collector", constant(1)},
		{"node_collector_%d_duration_seconds", 1, 45, "collector", gauge(80_000, 20_000, 100).dividedBy(1e9)},
		{"node_sockets_%d", 24, 1, "", gauge(100, 10, 30)},
		{"node_memory_pool_%d_bytes", 30, 1, "", gauge(1e5, 2000, 90).inPages()},
		{"node_events_%d_total", 12, 1, "", counter(20, 30)},
		{"node_softnet_%d_total", 14, 2, "cpu", counter(2000, 95)},
		{"node_disk_time_%d_seconds_total", 4, 3, "device", counter(500, 80).dividedBy(1000)},
	} {
		for i := range family.metrics * family.each {
			var pair []string
			if family.label != "" {
				pair = []string{family.label, family.label + strconv.Itoa(i%family.each)}
			}
			e.add(false, fmt.Sprintf(family.name, i/family.each), family.values, pair...)
		}
	}
}
