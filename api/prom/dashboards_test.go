//go:build integration

package prom

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/tsdb/budget"
)

// kubernetesNode returns the query API of a tenant that monitors 40 machines with 400 pods.
func kubernetesNode(t *testing.T, memory *budget.Memory) http.Handler {
	b := newTestCluster(t, 1, 1, func(c *Config) {
		c.Memory = memory
		c.Local.LimitMemory(memory)
	})
	key, m := b.AddTenant("a"), b.members[0]
	write := func(name string, value, slope int, pairs ...string) {
		samples := make([]sample, 8)
		for k := range samples {
			samples[k] = sample{ms(time.Duration(len(samples)-k) * time.Minute), float64(value + k*slope)}
		}
		m.write(key, labels.FromStrings(append([]string{"__name__", name, "cluster", "production-eu-west-1"}, pairs...)...), samples...)
	}
	for i := range 40 {
		instance := fmt.Sprintf("10.0.0.%d:9100", i)
		write("node_uname_info", 1, 0, "instance", instance, "nodename", fmt.Sprint("worker-", i), "release", fmt.Sprint("6.1.", i%3))
		for k := range 32 {
			write("node_cpu_seconds_total", 0, 1+i+k, "instance", instance, "cpu", fmt.Sprint(k/4), "mode", []string{"idle", "user", "system", "iowait"}[k%4])
		}
		for k := range 8 {
			write("node_filesystem_avail_bytes", 1000*i, -k, "instance", instance, "mountpoint", fmt.Sprint("/data/", k))
			write("node_filesystem_size_bytes", 100_000, 0, "instance", instance, "mountpoint", fmt.Sprint("/data/", k))
		}
	}
	for i := range 400 {
		job := fmt.Sprint("service-", i%20)
		pod := func(more ...string) []string {
			return append(more, "namespace", fmt.Sprint("team-", i%10), "job", job, "pod", fmt.Sprintf("%s-7d9f8b6c5-%05d", job, i))
		}
		write("up", min(i%50, 1), 0, pod()...)
		write("kube_pod_info", 1, 0, pod("node", fmt.Sprint("worker-", i%40), "uid", fmt.Sprintf("%036d", i))...)
		write("kube_pod_owner", 1, 0, pod("owner_kind", "ReplicaSet", "owner_name", job+"-7d9f8b6c5")...)
		for k, phase := range []string{"Running", "Pending", "Failed"} {
			container := fmt.Sprint("container-", k)
			write("kube_pod_status_phase", 1-min(k, 1), 0, pod("phase", phase)...)
			write("container_cpu_usage_seconds_total", 0, 1+i+k, pod("container", container, "id", fmt.Sprintf("/kubepods/burstable/%0100d", i))...)
			write("kube_pod_container_resource_requests", 2, 0, pod("container", container, "resource", "cpu")...)
			write("http_requests_total", 0, 1+i, pod("code", []string{"200", "404", "500"}[k])...)
			for at := range 3 {
				counts := make([]int64, 20+i%10)
				for c := range counts {
					counts[c] = int64(1 + at)
				}
				h := histogramOf(counts)
				h.Schema, h.PositiveSpans[0].Offset = 3, int32(i%15-40)
				m.writeAny(key, labels.FromStrings(pod("__name__", "rpc_seconds", "method", fmt.Sprint(k))...), anySample{sample: sample{t: ms(time.Duration(6-2*at) * time.Minute)}, h: h})
			}
		}
		for k, le := range []string{"0.1", "0.5", "1", "5", "+Inf"} {
			write("http_seconds_bucket", 0, 1+k, pod("le", le)...)
		}
	}
	return m.api.Tenant("a")
}

// dashboardQueries returns typical dashboard and alerting queries, each mapped to its number of
// evaluation steps.
func dashboardQueries() map[string]int {
	const (
		cpu     = `rate(container_cpu_usage_seconds_total{container!=""}[5m])`
		failed  = `sum by (job) (rate(http_requests_total{code=~"5.."}[5m])) / sum by (job) (rate(http_requests_total[5m]))`
		owner   = `label_replace(kube_pod_owner{owner_kind="ReplicaSet"}, "workload", "$1", "owner_name", "(.*)-[^-]+")`
		perPod  = ` * on(namespace, pod) group_left`
		machine = ` * on(instance) group_left(nodename) node_uname_info`
	)
	pods := strings.ReplaceAll(repeated(400, `service-1-7d9f8b6c5-%05d`), ",", "|")
	hosts := strings.ReplaceAll(repeated(1000, `10\\.0\\.0\\.%d:9100`), ",", "|")
	queries := map[string]int{}
	add := func(steps int, exprs ...string) {
		for _, expr := range exprs {
			queries[expr] = steps
		}
	}
	add(200,
		`(1 - avg by (instance) (rate(node_cpu_seconds_total{mode="idle"}[5m])))`+machine,
		`sum by (instance, mode) (irate(node_cpu_seconds_total[5m])) / on(instance) group_left() count by (instance) (count by (instance, cpu) (node_cpu_seconds_total))`,
		`rate(node_cpu_seconds_total[5m]) / ignoring(cpu) group_left() count without (cpu) (node_cpu_seconds_total)`,
		`node_filesystem_avail_bytes / node_filesystem_size_bytes < 0.2 and predict_linear(node_filesystem_avail_bytes[6h], 86400) < 0`,
		`sum by (mode) (rate(node_cpu_seconds_total{instance=~"(`+hosts+`)"}[5m])) / scalar(count(node_cpu_seconds_total{instance=~"(`+hosts+`)"}))`,
		`sum by (pod) (rate(container_cpu_usage_seconds_total{pod=~"(`+pods+`)"}[5m]))`,
		`sum by (node) (`+cpu+perPod+`(node) topk by (namespace, pod) (1, max by (namespace, pod, node) (kube_pod_info)))`,
		`sum by (workload) (`+cpu+perPod+`(workload) `+owner+`)`,
		`sum by (namespace) (kube_pod_container_resource_requests`+perPod+`() max by (namespace, pod) (kube_pod_status_phase{phase=~"Pending|Running"} == 1))`,
		`sum by (phase) (`+cpu+perPod+`(phase) (kube_pod_status_phase == 1))`,
		`sum by (namespace, pod) (`+cpu+`) / sum by (namespace, pod) (kube_pod_container_resource_requests)`,
		`topk(10, sum by (pod) (`+cpu+`))`,
		`topk(5, `+cpu+`) * 100`,
		`sum by (service) (label_replace(`+cpu+`, "service", "$1", "pod", "(.*)-.*-.*")) * 100 > 1`,
		`sum by (name) (label_join(`+cpu+`, "name", "/", "namespace", "job"))`,
		cpu+` and on(pod) topk(5, sum by (pod) (rate(container_cpu_usage_seconds_total[5m] @ end())))`,
		`kube_pod_info unless on(namespace, pod) (up == 1)`,
		`count_values by (job) ("state", up)`,
		`absent(up{job="service-1"} == 1) or absent_over_time(kube_pod_info[10m])`,
		`(`+failed+`) > 14.4 * 0.001 and (`+failed+`) > 6 * 0.001 or vector(0)`,
		`sum by (code) (rate(http_requests_total[5m])) / ignoring(code) group_left() sum(rate(http_requests_total[5m]))`,
		`histogram_quantile(0.99, sum by (job, le) (rate(http_seconds_bucket[5m])))`,
		`histogram_quantile(0.99, rate(http_seconds_bucket[5m])) * 1000`,
		`histogram_quantile(0.99, rate(http_seconds_bucket[5m]))`+perPod+`(node) kube_pod_info`,
	)
	add(20,
		`histogram_quantile(0.99, sum by (job) (rate(rpc_seconds[5m])))`,
		`histogram_fraction(0, 0.2, sum(rate(rpc_seconds[5m])))`,
		`histogram_sum(sum by (pod) (rate(rpc_seconds[5m]))) / histogram_count(sum by (pod) (rate(rpc_seconds[5m])))`,
	)
	add(0,
		`avg_over_time((`+failed+`)[30d:5m])`,
		`max_over_time(sum by (namespace) (`+cpu+`)[1d:1m])`,
		`quantile_over_time(0.95, `+cpu+`[7d:5m])`,
		`avg_over_time((up == bool 1)[1d:1m])`,
		`count_over_time((up == 0)[3d:5m])`,
		`max_over_time(sum by (service) (label_replace(`+cpu+`, "service", "$1", "pod", "(.*)-.*-.*"))[7d:5m])`,
		`max_over_time(sum by (name) (label_join(`+cpu+`, "name", "/", "namespace", "job"))[7d:5m])`,
		`max_over_time(sum by (node) (`+cpu+perPod+`(node) kube_pod_info)[1d:5m])`,
		`max_over_time(histogram_quantile(0.99, sum by (job, le) (rate(http_seconds_bucket[5m])))[7d:5m])`,
		`max_over_time(histogram_quantile(0.99, rate(http_seconds_bucket[5m]))[7d:5m])`,
		`max_over_time(histogram_quantile(0.99, sum by (job) (rate(rpc_seconds[5m])))[7d:5m])`,
		`count_values("requests", http_requests_total)`,
		`sum by (node) (rate(rpc_seconds[5m])`+perPod+`(node) kube_pod_info)`,
		`sort_desc(sum by (workload) (increase(http_requests_total[1h])`+perPod+`(workload) `+owner+`))`,
	)
	return queries
}

func TestDashboardQueriesFit(t *testing.T) {
	h := kubernetesNode(t, fixedMemory(nodeBudget))
	for expr, steps := range dashboardQueries() {
		path, form := lastMinutes(expr, steps)
		code, text := post(t, h, path, form)
		require.Equal(t, http.StatusOK, code, "%.200s: %s", expr, text)
	}
	// These label_replace and label_join calls give every series its own group in the sum, so the queries
	// must still be rejected as too expensive.
	for _, relabelled := range []string{
		`label_replace(rate(http_seconds_bucket[5m]), "a", "$1", "pod", "(.*)")`,
		`label_join(rate(http_seconds_bucket[5m]), "a", "/", "job", "pod")`,
	} {
		path, form := lastMinutes(`max_over_time(sum by (a, le) (`+relabelled+`)[7d:5m])`, 0)
		code, text := post(t, h, path, form)
		require.Equal(t, http.StatusUnprocessableEntity, code, "%s: %s", relabelled, text)
	}
}
