package clusterstatus

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/muster-metrics/muster/cluster/state"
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

func (s clusterView) checkBucket() check {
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
	return result("bucket", fine, nil, "check --objstore.config on these nodes: endpoint, bucket, credentials and permissions")
}

// gatewayFault is a finding about the Store Gateways, and the first node that it concerns.
type gatewayFault struct {
	node, text string
	// lasting is true if queries of old times fail, and have done so for some time.
	lasting bool
	// minor is true if the finding does not fail `cluster verify`.
	minor bool
}

// gatewayFaults returns the Store Gateways that live members cannot use, and the members that have
// no gateway although others do. It also returns the most common list of addresses.
func gatewayFaults(healths []*clusterpb.Health) (faults []gatewayFault, common string) {
	failing, users := map[string][]*clusterpb.Report{}, map[string][]string{}
	for _, h := range healths {
		if !alive(h) || h.GetReport().GetCatalogue().GetDirectReads() != nil {
			continue
		}
		var addresses []string
		for _, g := range h.GetReport().GetStoreGateways() {
			addresses = append(addresses, g.GetAddress())
			if g.GetError() != "" {
				failing[g.GetAddress()] = append(failing[g.GetAddress()], h.GetReport())
			}
		}
		list := strings.Join(slices.Sorted(slices.Values(addresses)), ", ")
		if users[list] = append(users[list], h.GetReport().GetNode()); list != "" && (common == "" || len(users[list]) > len(users[common])) {
			common = list
		}
	}
	for _, address := range slices.Sorted(maps.Keys(failing)) {
		faults = append(faults, failingGateway(address, failing[address]))
	}
	if without := users[""]; common != "" && len(without) > 0 {
		faults = append(faults, gatewayFault{node: without[0], text: "no Store Gateway is configured on " + strings.Join(without, ", ") + ", unlike on other nodes: queries there end at the local retention"})
	}
	return faults, common
}

// failingGateway describes a Store Gateway whose polls fail according to the given reports.
func failingGateway(address string, reports []*clusterpb.Report) gatewayFault {
	var nodes []string
	var worst *clusterpb.StoreGateway
	for _, r := range reports {
		nodes = append(nodes, r.GetNode())
		for _, g := range r.GetStoreGateways() {
			if g.GetAddress() == address && (worst == nil || worst.GetReplaced() && !g.GetReplaced() || worst.GetReplaced() == g.GetReplaced() && g.GetFailingMs() > worst.GetFailingMs()) {
				worst = g
			}
		}
	}
	failingFor, effect := time.Duration(worst.GetFailingMs())*time.Millisecond, "queries beyond the local retention get 503"
	if worst.GetReplaced() {
		effect = "another gateway serves its blocks"
	}
	return gatewayFault{
		node: nodes[0], lasting: !worst.GetReplaced() && failingFor >= bucketGracePeriod,
		text: fmt.Sprintf("the Store Gateway %s has been failing for %s on %s: %s; %s", address, failingFor.Round(time.Second), strings.Join(nodes, ", "), worst.GetError(), effect),
	}
}

// addGateways adds an alarm for each finding about the Store Gateways and the catalogue.
func (o *Status) addGateways(healths []*clusterpb.Health, now int64) {
	faults, addresses := gatewayFaults(healths)
	command := "grep STORE_GATEWAY /etc/muster/muster.env"
	if addresses == "" {
		command = "muster cluster verify"
	}
	for _, f := range append(faults, catalogueFaults(healths, now)...) {
		kind := alarmGateway
		if f.minor || (addresses == "" && !f.lasting) {
			kind = alarmCatalogue
		}
		o.add(Alarm{kind: kind, Problem: f.lasting, Next: onNode(f.node, command), Text: f.text})
	}
}

func (s clusterView) checkGateways() check {
	fine := ""
	if _, addresses := gatewayFaults(s.healths); addresses != "" {
		fine = "reachable from all responding nodes: " + addresses
	}
	return result("gateways", fine, nil, "check that `thanos store` is running, and the --store-gateway flags of these nodes")
}

// LacksBucket reports whether members have reported their health, and none of them has a bucket.
func LacksBucket(healths []*clusterpb.Health) bool {
	return slices.ContainsFunc(healths, alive) && !slices.ContainsFunc(healths, func(h *clusterpb.Health) bool { return h.GetReport().GetHasBucket() })
}

// addUnusedBucketRetention warns if a bucket retention is set although no node has a bucket. The
// value may come from a snapshot, or from a time when the nodes had one.
func (o *Status) addUnusedBucketRetention(st *state.State, healths []*clusterpb.Health) {
	if !LacksBucket(healths) || slices.ContainsFunc(healths, func(h *clusterpb.Health) bool { return !alive(h) }) {
		return
	}
	var names []string
	if st.Settings().GetTenantDefaults().GetBucketRetentionMs() > 0 {
		names = append(names, "tenant_defaults")
	}
	st.WalkTenants("", func(t *clusterpb.Tenant) bool {
		if t.GetSpec().GetBucketRetentionMs() > 0 {
			names = append(names, t.GetId())
		}
		return true
	})
	if len(names) > 0 {
		o.warn(alarmNoBucket, []Step{{When: "on each node", Command: "grep OBJSTORE /etc/muster/muster.env"}},
			"bucket_retention has no effect for %s: no node has a bucket, so samples are deleted after their retention", state.ShortList(names))
	}
}
