package admin

import (
	"fmt"
	"time"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// bucketGracePeriod is how long a node's bucket may fail before the cluster counts as
// unhealthy. The samples are safe on the nodes in the meantime.
const bucketGracePeriod = 5 * time.Minute

// bucketProblem describes a member's bucket error. It returns "" if the bucket is working.
func bucketProblem(name string, h *clusterpb.Health) string {
	r := h.GetReport()
	if r.GetBucketError() == "" {
		return ""
	}
	text := fmt.Sprintf("%s: bucket requests have been failing for %s: %s", name, bucketFailingFor(h).Round(time.Second), r.GetBucketError())
	if n := r.GetUnshippedBlocks(); n > 0 {
		text += fmt.Sprintf("; %d blocks are waiting for upload", n)
	}
	return text
}

func bucketFailingFor(h *clusterpb.Health) time.Duration {
	return time.Duration(h.GetReport().GetBucketFailingMs()) * time.Millisecond
}

// nodesWithoutBucket returns the live members that have no bucket configured, provided that other
// members have one.
func nodesWithoutBucket(healths []*clusterpb.Health) (names []string) {
	having := false
	for _, h := range healths {
		switch {
		case !alive(h):
		case h.GetReport().GetHasBucket():
			having = true
		default:
			names = append(names, h.GetReport().GetNode())
		}
	}
	if !having {
		return nil
	}
	return names
}

// nodesWithOtherBucket returns the live members that use a different bucket than most members. A
// new node cannot detect on its own that it is writing to an empty mount point. In a tie, the older
// bucket, which has the lower ID, is considered correct.
func nodesWithOtherBucket(healths []*clusterpb.Health) (names []string) {
	users, common := map[string]int{}, ""
	for _, h := range healths {
		if id := h.GetReport().GetBucketId(); id != "" && alive(h) {
			if users[id]++; users[id] > users[common] || users[id] == users[common] && id < common {
				common = id
			}
		}
	}
	for _, h := range healths {
		if id := h.GetReport().GetBucketId(); id != "" && id != common && alive(h) {
			names = append(names, h.GetReport().GetNode())
		}
	}
	return names
}

// checkBucket checks that either every node uploads its blocks to the same bucket or none does.
func (s clusterView) checkBucket() check {
	found := s.each(func(name string, h *clusterpb.Health) string {
		if !alive(h) {
			return ""
		}
		return bucketProblem(name, h)
	})
	for _, name := range nodesWithoutBucket(s.healths) {
		found = append(found, name+" has no bucket, unlike other nodes")
	}
	for _, name := range nodesWithOtherBucket(s.healths) {
		found = append(found, name+" uploads to a different bucket than the other nodes")
	}
	having, waiting := 0, int64(0)
	for _, h := range s.healths {
		if alive(h) && h.GetReport().GetHasBucket() {
			having++
			waiting += h.GetReport().GetUnshippedBlocks()
		}
	}
	fine := "no node has a bucket: blocks stay on the nodes until their retention ends"
	if having > 0 {
		fine = fmt.Sprintf("reachable from all %d nodes; %d blocks are waiting for upload", having, waiting)
	}
	return result("bucket", fine, found, "check --objstore.config on these nodes: endpoint, bucket, credentials and permissions")
}
