package health

import "github.com/muster-metrics/muster/proto/clusterpb"

// ExpiryTime returns the time from which retention is counted back to decide which samples have
// expired and no longer need replicas. It is normally now. If a member has a sample that is past
// its retention but not in the bucket yet, the time stays at that sample's expiry until the sample
// is uploaded. Times are in Unix milliseconds.
func ExpiryTime(healths []*clusterpb.Health, now int64) int64 {
	for _, h := range healths {
		if ms := h.GetReport().GetUnshippedExpiryMs(); ms != 0 {
			now = min(now, ms)
		}
	}
	return now
}
