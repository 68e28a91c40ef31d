// Package consoletest is a fake API for console tests. It simulates clusters of any size, with slot
// moves, failures and names that attempt HTML injection.
package consoletest

import (
	"cmp"
	"encoding/json"
	"fmt"
	"math"
	"net/http"
	"slices"
	"strconv"
	"time"
)

// Cluster configures the size and state of the fake cluster.
type Cluster struct {
	Nodes, Tenants, Slots int
	Silent                int  // number of unresponsive nodes, counted from the last node
	Moving                bool // whether slots are moving to the last node
	Lacking               int  // number of nodes with missing samples, counted from the last node
	Role, Version         string
}

// Hostile is a string that runs a script if the page renders it as HTML.
const Hostile = `<img src=x onerror="document.title='owned'">`

type object = map[string]any

// Handler returns the handler of the fake API.
func (c Cluster) Handler() http.Handler {
	began := time.Now()
	mux := http.NewServeMux()
	for pattern, answer := range map[string]func(r *http.Request) any{
		"POST /console/session":       func(*http.Request) any { return object{"token": "made-up"} },
		"GET /api/v1/whoami":          func(*http.Request) any { return c.whoami() },
		"GET /api/v1/cluster/status":  func(*http.Request) any { return c.status(time.Since(began)) },
		"GET /api/v1/cluster/members": func(*http.Request) any { return c.members() },
		"GET /api/v1/cluster/events":  func(*http.Request) any { return c.events() },
		"GET /api/v1/cluster/verify": func(*http.Request) any {
			return object{"cluster": "made-up", "healthy": true, "checks": []object{{"check": "leader", "ok": true, "detail": "n1"}}}
		},
		"GET /api/v1/rings":              func(*http.Request) any { return object{"rings": []object{c.ring()}} },
		"GET /api/v1/rings/{name}/slots": func(*http.Request) any { return c.slots(time.Since(began)) },
		"GET /api/v1/settings": func(*http.Request) any {
			return object{"tenant_auth": "token", "tenant_label": "tenant_id", "move_series_per_second": 3000}
		},
		"GET /api/v1/tenants":            func(*http.Request) any { return object{"tenants": []object{c.tenant(0), c.tenant(1)}} },
		"GET /api/v1/tenants/{id}":       func(r *http.Request) any { return c.tenant(indexOf(r)) },
		"GET /api/v1/tenants/{id}/usage": func(r *http.Request) any { return c.tenantUsage(indexOf(r)) },
		"GET /api/v1/tenants/{id}/tokens": func(*http.Request) any {
			return object{"tokens": []object{{"id": "a1b2", "created": ago(48 * time.Hour), "created_by": Hostile, "expires": ""}}}
		},
		"GET /api/v1/tenants/{id}/refusals":         func(*http.Request) any { return refusals() },
		"GET /api/v1/tenants/{id}/series-deletions": seriesDeletions,
		"GET /api/v1/series-deletions":              seriesDeletions,
		"GET /api/v1/usage":                         c.usage,
		"GET /api/v1/rule-groups":                   c.ruleGroups,
		"GET /api/v1/rules":                         rules,
		"GET /api/v1/status/tsdb":                   func(r *http.Request) any { return c.cardinality(r.FormValue("tenant")) },
		"GET /api/v1/history":                       func(r *http.Request) any { return c.history(r) },
		"GET /api/v1/blocks":                        func(*http.Request) any { return c.blocks() },
		"GET /api/v1/queries":                       func(*http.Request) any { return queries(time.Since(began)) },
		"DELETE /api/v1/queries/{id}":               func(r *http.Request) any { return object{"id": r.PathValue("id"), "cancelled": true} },
		"GET /api/v1/senders":                       func(r *http.Request) any { return c.senders(r.FormValue("tenant")) },
		"GET /api/v1/label/{name}/values": func(*http.Request) any {
			return object{"status": "success", "data": []string{"up", "node_cpu_seconds_total"}}
		},
		"GET /api/v1/labels":       func(*http.Request) any { return object{"status": "success", "data": []string{"job", "instance"}} },
		"GET /api/v1/metadata":     func(*http.Request) any { return object{"status": "success", "data": object{}} },
		"POST /api/v1/query":       func(*http.Request) any { return instant() },
		"POST /api/v1/query_range": ranged,
		"POST /api/v1/tenants/{id}/relabel": func(*http.Request) any {
			return object{"results": []object{{"series": "up{job=\"node\"}", "result": "up{job=\"n\"}", "rule": 0}}}
		},
		"POST /api/v1/cluster/members/{n}/drain": func(*http.Request) any { return object{"revision": 42} },
	} {
		mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Content-Type", "application/json")
			w.Header().Set("Muster-Complete", "true")
			_ = json.NewEncoder(w).Encode(answer(r))
		})
	}
	return mux
}

// seriesDeletions returns one deletion in each state.
func seriesDeletions(r *http.Request) any {
	var all []object
	for i, state := range []string{"erased", "erased_on_nodes", "erasing", "pending"} {
		age := time.Duration(3-i)*24*time.Hour + time.Hour
		all = append(all, object{
			"id": 410 + i, "tenant": cmp.Or(r.PathValue("id"), "team-0"), "state": state, "selectors": []string{fmt.Sprintf("{path=%q}", Hostile)},
			"end": ago(age), "created": ago(age), "created_by": "operator token a1b2", "final": ago(age - 24*time.Hour),
		})
	}
	all[2]["waits_for"] = []string{"n3 is not responding"}
	return object{"deletions": all}
}

func ago(d time.Duration) string { return time.Now().Add(-d).UTC().Format(time.RFC3339) }

// wave returns a value that varies slowly around base, to make graphs look realistic.
func wave(base float64, seed int, at float64) float64 {
	s := float64(seed)
	return math.Round(base * (1 + 0.18*math.Sin(at/190+s) + 0.07*math.Sin(at/37+2*s) + 0.03*math.Sin(at/7+3*s)))
}

func indexOf(r *http.Request) int {
	n, _ := strconv.Atoi(r.PathValue("id")[len("team-"):])
	return n
}

func nodeName(i int) string { return fmt.Sprintf("n%d", i+1) }

func (c Cluster) whoami() any {
	role := c.Role
	if role == "" {
		role = "admin"
	}
	return object{"role": role, "name": role + " token a1b2", "node": "n1", "cluster": "made-up", "version": "1.0.0"}
}

func (c Cluster) silent(i int) bool { return i >= c.Nodes-c.Silent }

// moved returns how many slots the simulated rebalance has moved after the given time.
func (c Cluster) moved(since time.Duration) int {
	if !c.Moving {
		return c.Slots
	}
	return int(since.Seconds()*float64(c.Slots)/240) % c.Slots
}

func (c Cluster) status(since time.Duration) any {
	nodes, alarms, problems := []object{}, []object{}, []string{}
	for i := range c.Nodes {
		n := object{
			"name": nodeName(i), "address": fmt.Sprintf("10.0.%d.%d:19391", i/250, i%250+1), "zone": string(rune('a' + i%3)), "state": "active", "role": "non-voter",
			"last_contact_ms": 40 + i%50, "applied": 2041, "lag": 0, "slots": 3 * c.Slots / c.Nodes, "series": int64(wave(180_000, i, since.Seconds())),
			"disk_free_bytes": int64(400+i%90) << 30, "version": cmp.Or(c.Version, "1.0.0"), "ready": true, "clock_offset_ms": i % 9, "certificate_days": 21, "raft_free_bytes": 1 << 34, "raft_wanted_bytes": 1 << 28,
		}
		if i < 3 {
			n["role"] = "voter"
		}
		if i == 0 {
			n["role"] = "leader"
		}
		if c.silent(i) {
			n["disk_free_bytes"], n["series"], n["clock_offset_ms"] = 0, 0, 0 // a new leader has no report from a silent node
			n["last_contact_ms"] = 74_000 + since.Milliseconds()
			text := fmt.Sprintf("%s has not responded for %ds", nodeName(i), 74+int(since.Seconds()))
			problems = append(problems, text)
			alarms = append(alarms, object{"problem": true, "text": text, "next": []object{
				{"text": "start it", "on": nodeName(i), "command": "systemctl start muster"},
				{"text": "if it is permanently lost", "command": "muster cluster remove " + nodeName(i) + " --force"},
			}})
		}
		if i >= c.Nodes-c.Lacking {
			n["repair"] = c.repair(i)
		}
		nodes = append(nodes, n)
	}
	ring := object{"name": "default", "revision": 7, "replication_factor": 3, "slots": c.Slots, "short": 0, "moving": 0}
	if c.Moving {
		moved := c.moved(since)
		ring["moving"], ring["move"] = c.Slots-moved, c.move(moved)
	}
	outlook := "Any one node can fail without affecting writes or losing samples."
	if c.Silent > 0 {
		outlook = "Writes and queries continue. If one more node fails, changes or some writes stop."
	}
	return object{
		"cluster": "made-up", "id": "7f3a9c", "healthy": len(problems) == 0, "failure_tolerance": max(0, 1-c.Silent), "outlook": outlook, "leader": "n1", "revision": 2041,
		"rings": []object{ring}, "nodes": nodes, "problems": problems, "warnings": []string{}, "alarms": alarms,
		"raft": object{"voters": 3, "heard": 3, "needed": 2}, "cluster_version": 2, "spoken_version": 2, "maintenance": false, "local": false,
	}
}

func (c Cluster) move(moved int) any {
	left := c.Slots - moved
	return object{
		"state": "moving", "cause": nodeName(c.Nodes-1) + " joined", "nodes": []string{nodeName(c.Nodes - 1)}, "since": ago(time.Minute), "moved": moved, "left": left, "percent": 100 * moved / c.Slots,
		"eta_seconds": left * 240 / c.Slots, "gains": []object{{"node": nodeName(c.Nodes - 1), "slots": left, "series": left * 40}}, "text": fmt.Sprintf("%d of %d slots have moved", moved, c.Slots),
	}
}

// repair returns the repair progress of node i.
func (c Cluster) repair(i int) any {
	const minutes = 14
	r := object{"minutes": minutes, "percent": 0, "samples": 0, "state": "away", "text": nodeName(i) + " is missing 14 minutes of samples"}
	if c.silent(i) {
		return r
	}
	r["state"], r["since"], r["percent"], r["samples"], r["eta_seconds"] = "fetching", ago(time.Minute), 37, 3_600_000, 20
	if i%3 == 0 {
		r["backfill"], r["text"] = true, nodeName(i)+" is copying 14 minutes of samples"
	}
	if i%2 == 0 {
		delete(r, "eta_seconds")
		r["state"], r["held_up_by"] = "waiting", "too few replicas responded from 2026-12-21 09:40 to 2026-12-21 09:53: n2: connection refused "+Hostile
	}
	return r
}

func (c Cluster) members() any {
	all := []object{}
	for i := range c.Nodes {
		all = append(all, object{"name": nodeName(i), "address": "10.0.0.1:19391", "http_address": "10.0.0.1:10902", "write_address": "10.0.0.1:19291", "zone": "a", "state": "active", "weight": 100, "version": 3})
		all[i]["remote_write_url"] = "https://n1.example:19291/api/v1/receive"
	}
	return object{"members": all}
}

func (c Cluster) events() any {
	all := []object{}
	for i := range 300 {
		all = append(all, object{
			"revision": 1700 + i, "time": ago(time.Duration(300-i) * 17 * time.Minute), "actor": []string{"admin token a1b2", "root@n1", "leader n1"}[i%3], "source": "10.0.0.9:4711",
			"action": []string{"tenant changed", "member joined", "tokens created"}[i%3], "object": []string{"team-1", "n3", Hostile}[i%3], "detail": "",
			"changes": []object{{"field": "limits.active_series", "before": "100000", "after": "200000"}},
		})
	}
	return object{"events": all}
}

func (c Cluster) ring() object {
	return object{"name": "default", "tenants": []string{}, "replication_factor": 3, "write_quorum": "majority", "slots": c.Slots, "nodes": []string{}, "version": 7}
}

func (c Cluster) slots(since time.Duration) any {
	moved := c.moved(since)
	all := make([]object, c.Slots)
	for i := range all {
		first := i * 7 % c.Nodes
		replicas := []string{nodeName(first), nodeName((first + 1) % c.Nodes), nodeName((first + 2) % c.Nodes)}
		if c.Moving && i%4 == 0 && i < moved && !slices.Contains(replicas, nodeName(c.Nodes-1)) {
			replicas[i/4%3] = nodeName(c.Nodes - 1)
		}
		all[i] = object{"slot": i, "replicas": replicas, "quorum": 2, "changed": 7}
	}
	return object{"name": "default", "slots": all, "moving": c.Slots - moved, "short": 0, "below_quorum": 0, "open_epochs": 0, "waiting_for": []string{}}
}
