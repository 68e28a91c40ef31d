package admin

import (
	"fmt"
	"time"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// bucketGracePeriod is how long a node's bucket may fail before the cluster counts as
// unhealthy. The samples are safe on the nodes in the meantime.
const bucketGracePeriod = 5 * time.Minute

// bucketProblem describes what is wrong with a member's bucket; "" if nothing is.
func bucketProblem(name string, h *clusterpb.Health) string {
	r := h.GetReport()
	if r.GetBucketError() == "" {
		return ""
	}
	text := fmt.Sprintf("%s: the bucket has failed for %s: %s", name, bucketFailingFor(h).Round(time.Second), r.GetBucketError())
	if n := r.GetUnshippedBlocks(); n > 0 {
		text += fmt.Sprintf("; %d blocks wait", n)
	}
	return text
}

func bucketFailingFor(h *clusterpb.Health) time.Duration {
	return time.Duration(h.GetReport().GetBucketFailingMs()) * time.Millisecond
}

// nodesWithoutBucket names the live members without a bucket, if other members have one.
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

// nodesWithOtherBucket names the live members whose bucket is not that of most members. A new node
// cannot know by itself that it writes to an empty mount point. On a tie the older bucket, which has
// the lower ID, is the right one.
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
		found = append(found, name+" has no bucket, others have")
	}
	for _, name := range nodesWithOtherBucket(s.healths) {
		found = append(found, name+" uploads to another bucket than the other nodes")
	}
	having, waiting := 0, int64(0)
	for _, h := range s.healths {
		if alive(h) && h.GetReport().GetHasBucket() {
			having++
			waiting += h.GetReport().GetUnshippedBlocks()
		}
	}
	fine := "no node has one: blocks stay on the nodes, for as long as the retention says"
	if having > 0 {
		fine = fmt.Sprintf("it answers all %d nodes; %d blocks wait", having, waiting)
	}
	return result("bucket", fine, found, "look at --objstore.config on these nodes: endpoint, bucket, keys and their rights")
}
