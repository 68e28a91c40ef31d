package clusterstatus

import (
	"fmt"
	"time"

	"github.com/muster-metrics/muster/cluster/roster"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// Thresholds beyond which a node needs attention.
const (
	// minCertificateLife is the remaining validity below which a node's certificate is reported as
	// overdue for renewal.
	minCertificateLife = 5 * 24 * time.Hour
	maxRaftStall       = 10 * time.Second
	// limitWarning is the percentage of an operating system limit at which the status warns. The
	// node refuses samples shortly before it reaches the limit.
	limitWarning = 70
)

// finding is a condition on one node that needs attention. It appears as a warning in the status
// and fails the corresponding verification check.
type finding struct {
	kind    alarmKind
	command string // command to run on that node to diagnose or fix the condition
	text    string
}

// findingsOf returns the conditions that need attention in a node's latest health report.
func findingsOf(h *clusterpb.Health, now time.Time) (all []finding) {
	r, g := h.GetReport(), h.GetReport().GetGuards()
	add := func(kind alarmKind, command, format string, args ...any) {
		all = append(all, finding{kind, command, fmt.Sprintf(format, args...)})
	}
	switch ends := time.UnixMilli(g.GetCertificateExpiresMs()); {
	case g.GetCertificateExpiresMs() == 0:
	case !ends.After(now):
		add(alarmNodeCertificate, "muster cert renew", "its certificate expired at %s: muster cert renew", timeText(g.GetCertificateExpiresMs()))
	case ends.Sub(now) < minCertificateLife:
		add(alarmNodeCertificate, "muster cert renew", "its certificate expires in %s: muster cert renew", daysText(ends.Sub(now)))
	}
	if !alive(h) { // the rest of an unresponsive node's report may be outdated
		return all
	}
	if !r.GetReady() {
		add(alarmNotReady, "muster health --ready", "not ready: %s", r.GetNotReadyReason())
	}
	if why := g.GetWentBack(); why != "" {
		add(alarmWentBack, "muster cluster verify", "%s", why)
	}
	switch free, wanted := g.GetRaftFreeBytes(), g.GetRaftWantedBytes(); {
	case free < wanted && g.GetBallastGivenUp():
		add(alarmDiskSpace, "df -h /var/lib/muster", "%d MiB of disk left for the control state, %d MiB needed, and the ballast file has been released: it refuses changes while it is the leader", free>>20, wanted>>20)
	case free < wanted:
		add(alarmDiskSpace, "df -h /var/lib/muster", "%d MiB of disk left for the control state, %d MiB needed: it refuses changes while it is the leader", free>>20, wanted>>20)
	}
	near := func(what, raise string, used, most int64) {
		if most > 0 && used*100 >= most*limitWarning {
			add(alarmSystemLimit, "systemctl edit muster", "%d of %d %s are in use (%d%%); near the limit it refuses samples: raise %s", used, most, what, used*100/most, raise)
		}
	}
	near("file descriptors", "LimitNOFILE (ulimit -n)", r.GetDescriptors(), r.GetDescriptorsLimit())
	near("memory maps", "the sysctl vm.max_map_count", r.GetMemoryMaps(), r.GetMemoryMapsLimit())
	if stalled := time.Duration(g.GetStalledMs()) * time.Millisecond; stalled >= maxRaftStall {
		add(alarmRaftStall, "dmesg | tail -n 50", "Raft or the disk has not responded for %s: the node's disk may be hanging", stalled.Round(time.Second))
	}
	if off := time.Duration(h.GetClockOffsetMs()) * time.Millisecond; off.Abs() > roster.MaxClockOffset {
		add(alarmClock, "timedatectl", "its clock is %s off", off.Round(time.Second))
	}
	return all
}
