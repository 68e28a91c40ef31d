package account

import (
	"net/http"
	"slices"
	"strings"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

const (
	// untrustedPrefix begins the reason of each refusal of an untrusted address in the status.
	untrustedPrefix = "untrusted sender: "
	// maxUntrusted limits the distinct reasons in the status, because each names an address.
	maxUntrusted = 5
	// maxUntrustedBytes limits a reason, which ends with a command that must stay complete.
	maxUntrustedBytes = 2000
)

// Untrusted records a write that got 503 because its address is not trusted. The why argument names the address and
// the remedy. The write is not counted in http_requests_total, where alerts take any 5xx for a fault of the cluster.
func (a *Account) Untrusted(why string) {
	why = strings.ToValidUTF8(why[:min(len(why), maxUntrustedBytes)], "")
	a.untrusted.Inc()
	a.log.add("", "untrusted", http.StatusServiceUnavailable, 0, why)
	a.senders.add(Source{}, Excerpt(untrustedPrefix+why), 0, 0)

	a.untrustedMu.Lock()
	defer a.untrustedMu.Unlock()
	reason := untrustedPrefix + why
	if !a.activity.hasRoomForUntrusted(reason) {
		reason = untrustedPrefix + "further addresses, of which the node's log has examples"
	}
	a.activity.lose("", clusterpb.TenantLoss_TLS_FAILURES, reason, 1)
}

// hasRoomForUntrusted forgets the untrusted senders that the status no longer shows, and reports whether it may show
// this reason.
func (l *activityLog) hasRoomForUntrusted(reason string) bool {
	a := l.lockAny("")
	defer a.mu.Unlock()
	shown, isShown := 0, false
	a.lost = slices.DeleteFunc(a.lost, func(one losses) bool {
		if !strings.HasPrefix(one.reason, untrustedPrefix) {
			return false
		}
		if one.recent(a.minute) == 0 {
			return true
		}
		shown++
		isShown = isShown || one.reason == reason
		return false
	})
	return isShown || shown < maxUntrusted
}
