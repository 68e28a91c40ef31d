package consoletest

import (
	"cmp"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"
)

func (c Cluster) tenant(i int) object {
	return object{
		"id": fmt.Sprintf("team-%d", i), "state": "active", "ring": "default", "version": 12, "retention": "15d", "out_of_order_window": "2h",
		"limits": object{"active_series": 200_000}, "relabel": []object{},
	}
}

func (c Cluster) usageOf(i int) object {
	at := float64(time.Now().Unix())
	series := int64(wave(2e6/float64(i+1), i, at))
	refused := int64(0)
	reasons := []object{}
	if i%5 == 2 {
		refused = int64(400 + i)
		reasons = append(reasons, object{"reason": "too old", "samples": refused})
	}
	return object{
		"id": fmt.Sprintf("team-%d", i), "state": "active", "ring": "default", "series": series, "new_series": series / 90, "samples_per_second": float64(series) / 15,
		"refused": refused, "refused_by_reason": reasons, "limits": []object{{"limit": "active_series", "used": series, "of": int64(2.2e6 / float64(i+1))}},
		"memory_bytes": series * 2600, "disk_bytes": series * 9000, "bucket_bytes": series * 40_000,
	}
}

func (c Cluster) usage(r *http.Request) any {
	limit, _ := strconv.Atoi(cmp.Or(r.FormValue("limit"), "100"))
	offset, _ := strconv.Atoi(r.FormValue("offset"))
	page, total := []object{}, 0
	for i := range c.Tenants {
		if !strings.Contains(fmt.Sprintf("team-%d", i), r.FormValue("match")) {
			continue
		}
		if total++; total > offset && len(page) < limit {
			page = append(page, c.usageOf(i))
		}
	}
	if r.FormValue("sort") == "refused" {
		slices.SortStableFunc(page, func(a, b object) int { return cmp.Compare(b["refused"].(int64), a["refused"].(int64)) })
	}
	return object{
		"tenants": page, "total": total, "missing": []string{},
		"sum": object{"series": 9_400_000, "new_series": 104_000, "samples_per_second": 626_000.0, "refused": 4200, "memory_bytes": 24 << 30, "disk_bytes": 84 << 30, "bucket_bytes": 376 << 30},
	}
}

func (c Cluster) tenantUsage(i int) any {
	u := c.usageOf(i)
	now := time.Now()
	rate, series, refused := []any{}, []any{}, []any{}
	for k := range 60 {
		at := float64(now.Unix()) - float64(59-k)*60
		if k < 6 {
			rate, series, refused = append(rate, nil), append(series, nil), append(refused, nil)
			continue
		}
		rate, series = append(rate, wave(1.3e5/float64(i+1), i, at)), append(series, wave(2e6/float64(i+1), i, at))
		refused = append(refused, int(at)/60%11/9*30)
	}
	u["history"] = object{"step_seconds": 60, "end_ms": now.UnixMilli(), "samples_per_second": rate, "series": series, "refused": refused}
	u["missing"] = []string{}
	return u
}

func refusals() any {
	all := []object{}
	for i, reason := range []string{"too old", "conflicting value", "over active_series"} {
		all = append(all, object{
			"time": ago(time.Duration(i*4+1) * time.Minute), "node": "n1", "reason": reason, "samples": 40 * (i + 1), "from": "10.0.0.9",
			"series": `http_requests_total{path="` + Hostile + `",job="shop"}`, "detail": "the sample is 26h older than the newest one; the tenant accepts samples up to 24h late",
		})
	}
	return object{"refusals": all, "missing": []string{}}
}

func (c Cluster) cardinality(tenant string) any {
	top := func(names []string, most int) []object {
		all := []object{}
		for i, n := range names {
			all = append(all, object{"name": n, "value": most / (i + 1)})
		}
		return all
	}
	metrics := []string{
		"http_request_duration_seconds_bucket", "apiserver_request_duration_seconds_bucket", "container_memory_working_set_bytes", "node_cpu_seconds_total", "kube_pod_status_phase",
		"go_gc_duration_seconds", "etcd_request_duration_seconds_bucket", "up", "process_cpu_seconds_total", Hostile,
	}
	data := object{
		"headStats":                      object{"numSeries": 1_204_331, "numLabelPairs": 88_211, "chunkCount": 1_304_331, "minTime": time.Now().Add(-2 * time.Hour).UnixMilli(), "maxTime": time.Now().UnixMilli()},
		"seriesCountByMetricName":        top(metrics, 412_000),
		"newSeriesCountByMetricName":     top(metrics[2:], 31_000),
		"labelValueCountByLabelName":     top([]string{"pod", "path", "instance", "id", "le", "namespace"}, 41_000),
		"memoryInBytesByLabelName":       top([]string{"pod", "path", "id", "instance", "__name__"}, 2_400_000),
		"seriesCountByLabelValuePair":    top([]string{"job=kubelet", "cluster=eu-1", "namespace=shop", "pod=" + Hostile, "le=+Inf"}, 800_000),
		"newSeriesCountByLabelValuePair": top([]string{"pod=shop-7f9c", "namespace=shop", "job=kubelet"}, 29_000),
		"newSeriesSince":                 ago(time.Hour),
	}
	if tenant == "" {
		data["seriesCountByTenant"] = top([]string{"team-0", "team-1", "team-2", "team-3"}, 900_000)
	}
	return object{"status": "success", "data": data}
}

func (c Cluster) history(r *http.Request) any {
	const step, points = 10, 360
	now := time.Now()
	end := now.Unix() / step * step
	since, _ := strconv.ParseInt(r.FormValue("since_ms"), 10, 64)
	list := func(base float64, seed int) []any {
		out := []any{}
		for k := range points {
			at := end - int64(points-1-k)*step
			if at*1000 <= since {
				continue
			}
			out = append(out, wave(base, seed, float64(at)))
		}
		return out
	}
	out := object{"step_seconds": step, "end_ms": end * 1000, "missing": []string{}, "cluster": object{
		"samples_per_second": list(626_000, 1), "refused_per_second": list(3, 2), "deferred_per_second": list(0, 3), "late_per_second": list(900, 4),
		"series": list(9_400_000, 5), "queries_per_second": list(42, 6), "write_seconds_p99": list(1, 7),
	}}
	if r.FormValue("by") == "node" {
		nodes := object{}
		for i := range c.Nodes {
			nodes[nodeName(i)] = object{
				"samples_per_second": list(626_000/float64(c.Nodes), i), "series": list(180_000, i), "cpu_cores": list(2, i), "memory_bytes": list(6e9, i),
				"disk_used_bytes": list(9e10, i), "disk_free_bytes": list(4e11, i), "queries_per_second": list(9, i),
			}
		}
		out["nodes"] = nodes
	}
	return out
}

func (c Cluster) blocks() any {
	all := []object{}
	for i := range c.Nodes {
		b := object{
			"node": nodeName(i), "local_blocks": 40 + i%9, "local_bytes": int64(60+i%20) << 30, "bucket": true, "uploaded_blocks": 37 + i%9, "uploaded_bytes": int64(55+i%20) << 30,
			"not_uploaded": 0, "oldest_not_uploaded": "", "last_upload": ago(40 * time.Minute), "error": "", "failing_since": "",
		}
		if i == 1 {
			b["not_uploaded"], b["oldest_not_uploaded"], b["error"], b["failing_since"] = 3, ago(5*time.Hour), "put object: 403 access denied "+Hostile, ago(3*time.Hour)
		}
		all = append(all, b)
	}
	return object{"nodes": all, "missing": []string{}}
}

func queries(since time.Duration) any {
	finished := []object{{
		"node": "n1", "tenant": "team-0", "all_tenants": false, "endpoint": "query", "query": Hostile, "from": "10.0.0.9", "client": Hostile,
		"finished": ago(time.Minute), "seconds": 12.5, "series": 48_000, "cached_steps": 700, "pieces": 4, "memory_bytes": 310 << 20, "error": Hostile,
	}}
	recent := object{"slowest": finished, "largest": finished, "failed": finished}
	return object{"missing": []string{}, "recent": recent, "queries": []object{
		{
			"id": "n1-42", "node": "n1", "tenant": "team-0", "endpoint": "query_range", "query": `sum by (path) (rate(http_requests_total{path!="` + Hostile + `"}[5m]))`, "range_seconds": 2_592_000, "step_seconds": 60,
			"from": "10.0.0.9", "client": "Grafana/11.2", "started": ago(since), "seconds": since.Seconds(), "waiting": false, "memory_bytes": int64(740) << 20,
		},
		{"id": "n2-7", "node": "n2", "tenant": "", "all_tenants": true, "endpoint": "query", "query": "count(up)", "from": "10.0.0.7", "client": "curl/8", "started": ago(0), "seconds": 0.2, "waiting": true, "memory_bytes": 0},
	}}
}

func (c Cluster) senders(tenant string) any {
	all := []object{}
	for i, client := range []string{"Prometheus/3.16.0", "OpenTelemetry Collector/0.150", "vmagent", Hostile} {
		all = append(all, object{
			"tenant": cmp.Or(tenant, fmt.Sprintf("team-%d", i)), "from": fmt.Sprintf("10.0.1.%d", i+9), "client": client, "protocol": "remote write 2.0", "nodes": []string{"n1"},
			"samples_per_second": wave(40_000/float64(i+1), i, float64(time.Now().Unix())), "refused": i % 2 * 40, "last": ago(time.Duration(i) * time.Second),
		})
	}
	groups := []object{
		{"tenant": cmp.Or(tenant, "team-0"), "group": "eu-west", "preferred": "b", "since": ago(4 * time.Minute), "reason": "lag", "previous": "a", "why": `the samples of "a" were behind`},
		{"tenant": cmp.Or(tenant, "team-1"), "group": Hostile, "preferred": Hostile, "since": ago(50 * time.Hour), "reason": "first", "why": "it was the first to send"},
	}
	return object{"senders": all, "total": len(all), "missing": []string{}, "sender_groups": groups, "sender_groups_total": len(groups)}
}

const bucketInfo = "samples up to 2026-09-21T14:00:00Z were also read from the bucket"

func instant() any {
	result := []object{}
	for i := range 12 {
		result = append(result, object{"metric": object{"__name__": "up", "job": "node", "instance": fmt.Sprintf("10.0.0.%d:9100", i)}, "value": []any{time.Now().Unix(), "1"}})
	}
	return object{"status": "success", "data": object{"resultType": "vector", "result": result}, "infos": []string{bucketInfo}}
}

func ranged(r *http.Request) any {
	start, _ := strconv.ParseFloat(r.FormValue("start"), 64)
	end, _ := strconv.ParseFloat(r.FormValue("end"), 64)
	step, _ := strconv.ParseFloat(r.FormValue("step"), 64)
	result := []object{}
	for i := range 5 {
		values := [][]any{}
		for t := start; t <= end && step > 0; t += step {
			if part := (t - start) / (end - start); part > .45 && part < .55 || i == 2 && int(t/step)%9 > 1 {
				continue // leave gaps in the series
			}
			values = append(values, []any{t, strconv.FormatFloat(wave(100*float64(i+1), i, t), 'f', -1, 64)})
		}
		result = append(result, object{"metric": object{"path": fmt.Sprintf("/shop/%d", i)}, "values": values})
	}
	return object{"status": "success", "data": object{"resultType": "matrix", "result": result}, "warnings": []string{"ring default: 12 of 4096 slots cannot be read completely since 14:02: n3 has not responded"}}
}
