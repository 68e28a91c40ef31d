package health

import "github.com/muster-metrics/muster/proto/clusterpb"

// ExpiryTime returns the time by which samples count as expired, so that their copies no longer matter.
// That is now, unless a member has a sample that is older than its retention and not in the bucket: the time
// then stops at that sample's expiry until the sample is uploaded. Times are Unix milliseconds.
func ExpiryTime(healths []*clusterpb.Health, now int64) int64 {
	for _, h := range healths {
		if ms := h.GetReport().GetUnshippedExpiryMs(); ms != 0 {
			now = min(now, ms)
		}
	}
	return now
}
