package admin

import (
	"fmt"
	"time"

	"github.com/muster-metrics/muster/cluster/roster"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// Limits beyond which a node needs attention.
const (
	// minCertificateLife is less than a certificate ever has left if it is renewed in time.
	minCertificateLife = 5 * 24 * time.Hour
	maxRaftStall       = 10 * time.Second
	// limitWarning is the share of a system limit, in percent. The node refuses samples shortly
	// before the limit.
	limitWarning = 70
)

// finding is something that needs attention on one node. The status warns of it, and a verification
// fails its check.
type finding struct {
	check   string // "": none
	command string // shows more, or helps, on that node
	text    string
}

// findingsOf judges a node by its last report.
func findingsOf(h *clusterpb.Health, now time.Time) (all []finding) {
	r, g := h.GetReport(), h.GetReport().GetGuards()
	add := func(check, command, format string, args ...any) {
		all = append(all, finding{check, command, fmt.Sprintf(format, args...)})
	}
	switch ends := time.UnixMilli(g.GetCertificateExpiresMs()); {
	case g.GetCertificateExpiresMs() == 0:
	case !ends.After(now):
		add("certificates", "muster cert renew", "its certificate ran out at %s: muster cert renew", momentText(ends))
	case ends.Sub(now) < minCertificateLife:
		add("certificates", "muster cert renew", "its certificate runs out in %s: muster cert renew", daysText(ends.Sub(now)))
	}
	if !alive(h) { // the rest may be over
		return all
	}
	if !r.GetReady() {
		add("readiness", "muster health --ready", "not ready: %s", r.GetNotReadyReason())
	}
	if why := g.GetWentBack(); why != "" {
		add("state", "muster cluster verify", "%s", why)
	}
	switch free, wanted := g.GetRaftFreeBytes(), g.GetRaftWantedBytes(); {
	case free < wanted && g.GetBallastGivenUp():
		add("disks", "df -h /var/lib/muster", "%d MiB of disk left for the control state, %d wanted, the ballast is given up: it refuses changes where it leads", free>>20, wanted>>20)
	case free < wanted:
		add("disks", "df -h /var/lib/muster", "%d MiB of disk left for the control state, %d wanted: it refuses changes where it leads", free>>20, wanted>>20)
	}
	near := func(what, raise string, used, most int64) {
		if most > 0 && used*100 >= most*limitWarning {
			add("", "systemctl edit muster", "%d of %d %s are in use (%d%%); near the limit it refuses samples: raise %s", used, most, what, used*100/most, raise)
		}
	}
	near("file descriptors", "LimitNOFILE (ulimit -n)", r.GetDescriptors(), r.GetDescriptorsLimit())
	near("memory maps", "the sysctl vm.max_map_count", r.GetMemoryMaps(), r.GetMemoryMapsLimit())
	if stalled := time.Duration(g.GetStalledMs()) * time.Millisecond; stalled >= maxRaftStall {
		add("raft", "dmesg | tail -n 50", "Raft has not answered for %s: its disk may hang", stalled.Round(time.Second))
	}
	if off := time.Duration(h.GetClockOffsetMs()) * time.Millisecond; off.Abs() > roster.MaxClockOffset {
		add("clocks", "timedatectl", "its clock is %s off", off.Round(time.Second))
	}
	return all
}

// found is what the members' findings of a check say.
func (s clusterView) found(check string) (texts []string) {
	for _, h := range s.healths {
		for _, f := range findingsOf(h, s.now) {
			if f.check == check {
				texts = append(texts, h.GetReport().GetNode()+": "+f.text)
			}
		}
	}
	return texts
}
