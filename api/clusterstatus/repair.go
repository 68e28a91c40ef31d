package clusterstatus

import (
	"strings"
	"time"

	"github.com/muster-metrics/muster/cluster/health"
)

// Repair is a node's progress in fetching the samples that its store is missing.
type Repair struct {
	State      string `json:"state"` // repair status: "fetching", "waiting", "pending", or "away" if the node is down
	Copying    bool   `json:"backfill,omitempty"`
	Since      string `json:"since,omitempty"`
	Minutes    int64  `json:"minutes"`
	Percent    int    `json:"percent"`
	Samples    int64  `json:"samples"`
	ETASeconds *int64 `json:"eta_seconds,omitempty"`
	HeldUpBy   string `json:"held_up_by,omitempty"`
	Text       string `json:"text"` // human-readable one-line summary
}

func repairOf(r health.StoreRepair) *Repair {
	o := &Repair{State: "fetching", Copying: r.Copying, Minutes: r.Minutes, Percent: r.Percent, Samples: r.Samples, HeldUpBy: r.WaitsFor, Text: r.String()}
	if r.SinceMs != 0 {
		o.Since = timeText(r.SinceMs)
	}
	switch {
	case r.Away:
		o.State = "away"
	case r.SinceMs == 0:
		o.State = "pending"
	case r.WaitsFor != "":
		o.State = "waiting"
	case r.ETA > 0:
		seconds := int64(r.ETA.Round(time.Second) / time.Second)
		o.ETASeconds = &seconds
	}
	return o
}

// addRepairs adds each node's repair progress to the status. A repair raises a warning only if it
// is stuck.
func (o *Status) addRepairs(repairs []health.StoreRepair) {
	of := map[string]*Repair{}
	for _, r := range repairs {
		of[r.Node] = repairOf(r)
		if r.IsStuck(time.Now().UnixMilli()) {
			o.nodeWarning(alarmStuckRepair, r.Node, readLog(r.Node), "%s", stuckText(r))
		}
	}
	for i := range o.Nodes {
		o.Nodes[i].Repair = of[o.Nodes[i].Name]
	}
}

func stuckText(r health.StoreRepair) string {
	if r.Copying {
		return "the copying to " + r.Node + " began at " + timeText(r.SinceMs) + " and cannot continue: " + r.WaitsFor
	}
	return r.Node + " has been missing samples since " + timeText(r.SinceMs) + " and cannot fetch them: " + r.WaitsFor
}

func (s clusterView) checkRepairs() check {
	var running []string
	for _, r := range health.StoreRepairs(s.st, s.healths) {
		running = append(running, r.String())
	}
	fine := "no node reports missing samples"
	if len(running) > 0 {
		fine = strings.Join(running, "; ")
	}
	return result("repairs", fine, nil, "fix the cause, or see the logs of these nodes")
}
