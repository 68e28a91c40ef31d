package consoletest

import (
	"fmt"
	"net/http"
	"strings"
	"time"
)

// ruleGroups returns a group for each of the first tenants. The second group fails and has alerts, and the third is late.
func (c Cluster) ruleGroups(r *http.Request) any {
	all := []object{}
	for i := range min(c.Tenants, 5000) {
		g := object{
			"tenant": fmt.Sprint("team-", i), "namespace": "nodes", "group": fmt.Sprint("disks-", i), "owner": nodeName(i % c.Nodes), "rules": 2,
			"interval_seconds": 60, "lag_seconds": 0, "late": false, "last_evaluation": ago(20 * time.Second), "firing": 0, "pending": 0,
			"names": []string{"DiskFull", "job:up:sum"},
		}
		switch i {
		case 1:
			g["group"], g["error"], g["firing"] = "a&b? "+Hostile, "job:up:sum: duplicate series "+Hostile, 3000
		case 2:
			g["late"], g["lag_seconds"], g["delay"] = true, 190, "waiting for the senders' backlogs after an outage"
		}
		if tenant := r.FormValue("tenant"); tenant == "" || tenant == g["tenant"] {
			all = append(all, g)
		}
	}
	return object{"groups": all}
}

// rules returns the rules of the requested group.
func rules(r *http.Request) any {
	state, alerts := "inactive", []object{}
	if strings.HasSuffix(r.FormValue("rule_group[]"), Hostile) {
		state = "firing"
		for i := range 3000 {
			alerts = append(alerts, object{
				"labels": object{"alertname": "DiskFull", "instance": nodeName(i), "path": Hostile}, "annotations": object{"summary": Hostile},
				"state": state, "activeAt": ago(time.Hour), "value": []string{"NaN", "9.999996e-01", "+Inf"}[i%3],
			})
		}
	}
	return object{"status": "success", "data": object{"groups": []object{{"rules": []object{
		{"type": "recording", "name": "job:up:sum", "query": "sum by (job) (up)", "labels": object{}},
		{"type": "alerting", "name": "DiskFull", "query": "disk_used_ratio > 0.95", "labels": object{"severity": "page"}, "duration": 300, "state": state, "alerts": alerts},
	}}}}}
}
