package steady

import (
	"fmt"
	"net/url"
	"strconv"
	"time"
)

var rules = []string{
	`sum by (instance) (rate(node_cpu_seconds_total{mode!="idle"}[5m]))`,
	`node_filesystem_0_bytes / node_filesystem_1_bytes < 0.1`,
	`sum by (namespace) (rate(container_resource_1_total[5m]))`,
	`sum by (instance) (rate(node_network_transfer_0_total[5m]))`,
}

var panels = []string{
	`sum by (mode) (rate(node_cpu_seconds_total{instance=%q}[5m]))`,
	`rate(node_disk_operation_0_total{instance=%q}[5m])`,
}

// panelHosts is the number of hosts that the dashboard shows.
const panelHosts = 4

// Queries returns the paths of the requests of one Interval: four rules, and eight graphs of the last hour.
func Queries(now time.Time) (paths []string) {
	for _, rule := range rules {
		paths = append(paths, "/api/v1/query?"+url.Values{"query": {rule}}.Encode())
	}
	end := now.Truncate(Interval)
	for _, panel := range panels {
		for host := range panelHosts {
			paths = append(paths, "/api/v1/query_range?"+url.Values{
				"query": {fmt.Sprintf(panel, instanceOf(host))},
				"start": {strconv.FormatInt(end.Add(-time.Hour).Unix(), 10)},
				"end":   {strconv.FormatInt(end.Unix(), 10)},
				"step":  {Interval.String()},
			}.Encode())
		}
	}
	return paths
}
