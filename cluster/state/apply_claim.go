package state

import (
	"google.golang.org/protobuf/proto"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// maxClaimBytes limits a claim, which quotes an object in the bucket.
const maxClaimBytes = 2048

// claimBucket adds no event for an ordinary renewal.
func claimBucket(e *edit, c *clusterpb.ClaimBucket) (uint64, *clusterpb.Refusal) {
	former, next := e.next.cluster.GetBucketClaim(), c.GetNext()
	switch {
	case next.GetInstance() <= 0 || next.SizeVT() > maxClaimBytes:
		return 0, Invalid("next", "invalid claim on the bucket")
	case !proto.Equal(former, c.GetFormer()):
		return 0, Unsafe("former", "the claim on the bucket has changed meanwhile")
	case next.GetOther() != nil && former.GetOther() == nil:
		e.setEvent("bucket used by another instance", "", next.GetOther().GetRenewal())
	case next.GetTakenMs() > former.GetTakenMs() || next.GetResumedMs() > former.GetResumedMs():
		e.setEvent("bucket taken over", "", "")
	}
	isNewInstance := former != nil && next.GetInstance() != former.GetInstance()
	if isNewInstance || next.GetTakenMs() > former.GetTakenMs() || next.GetResumedMs() > former.GetResumedMs() {
		restartExpiryDelays(e)
	}
	e.setCluster(func(cl *clusterpb.Cluster) { cl.BucketClaim = copyOf(next) })
	return 0, nil
}
