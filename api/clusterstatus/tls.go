package clusterstatus

import (
	"time"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// servedCertificateNotice is how long before its expiry the status warns of a certificate from the operator's files.
const servedCertificateNotice = 7 * 24 * time.Hour

// servedCertificateFault returns why clients cannot connect with a certificate, or "".
func servedCertificateFault(c *clusterpb.ServedCertificate, now time.Time) string {
	subject := "the TLS certificate of --" + c.GetFlag()
	switch {
	case c.GetUnreadable():
		return subject + " cannot be loaded"
	case now.UnixMilli() >= c.GetNotAfterMs():
		return subject + " expired at " + timeText(c.GetNotAfterMs())
	case now.UnixMilli() < c.GetNotBeforeMs():
		return subject + " is not valid before " + timeText(c.GetNotBeforeMs())
	}
	return ""
}

// addServedCertificates reports the certificates from the operator's files that are invalid or expire soon.
func (o *Status) addServedCertificates(healths []*clusterpb.Health, now time.Time) {
	for _, h := range healths {
		if !alive(h) {
			continue
		}
		node := h.GetReport().GetNode()
		for _, c := range h.GetReport().GetServedCertificates() {
			left := time.UnixMilli(c.GetNotAfterMs()).Sub(now)
			next := []Step{{When: "replace the files, which needs no restart, and check them", Command: "muster cluster verify"}}
			if c.GetUnreadable() {
				next = readLog(node)
			}
			if fault := servedCertificateFault(c, now); fault != "" {
				o.nodeProblem(alarmServedCertificate, node, next, "%s: %s, so clients cannot connect", node, fault)
			} else if left < servedCertificateNotice {
				o.nodeWarning(alarmCertificateExpires, node, next, "%s: the TLS certificate of --%s expires in %s", node, c.GetFlag(), daysText(left))
			}
		}
	}
}

// firstExpiry returns the earliest expiry of all certificates that a node serves, in Unix milliseconds, or 0.
func firstExpiry(r *clusterpb.Report) int64 {
	first := r.GetGuards().GetCertificateExpiresMs()
	for _, c := range r.GetServedCertificates() {
		if !c.GetUnreadable() {
			first = min(first, c.GetNotAfterMs())
		}
	}
	return first
}
