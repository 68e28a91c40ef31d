package admin

import (
	"cmp"
	"strings"
	"time"

	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// addFindings adds the problems and warnings of all checks, each with its section of the manual. In sure, members
// whose report is late count as failed.
func (o *Status) addFindings(st *state.State, healths, sure []*clusterpb.Health, plan state.Planner, at time.Time) {
	now := at.UnixMilli()
	for _, r := range st.Rings() {
		o.addRing(st, r, healths, plan)
	}
	o.linkTo("docs/troubleshoot.md#a-dead-node")
	o.addNodes(st, healths)
	o.addTakenAddresses(healths)
	o.addOtherBackups(healths)
	o.linkTo("docs/recover.md#a-node-has-created-a-second-cluster")
	o.addCopies(st, health.CoverageOf(st, healths, now))
	o.addRepairs(health.StoreRepairs(st, healths))
	o.linkTo("docs/troubleshoot.md#too-few-replicas")
	o.addStorage(st, healths)
	o.linkTo("docs/recover.md#a-block-is-damaged")
	o.addZones(st, sure, now)
	o.linkTo("docs/sizing.md#plan-capacity")
	o.addThrottled(healths)
	o.addShortages(healths)
	o.linkTo("docs/troubleshoot.md#out-of-memory")
	o.addDrops(healths)
	o.linkTo("docs/troubleshoot.md#a-full-disk")
	o.addRefusals(healths)
	o.linkTo("docs/troubleshoot.md#400-samples-are-refused")
	o.addLosses(healths)
	o.addServedCertificates(healths, at)
	o.linkTo("docs/secure.md#renew-a-certificate")
	o.addUnpromoted(st, healths)
	o.addDeltas(healths)
	o.addMergedScopes(st, healths)
	o.linkTo("docs/write-api.md#otlp-conversion")
	o.addExternalLabels(st, healths)
	o.linkTo("docs/troubleshoot.md#doubled-sums")
	o.addSenderGroups(st)
	o.linkTo("docs/write-api.md#pairs-of-prometheus-servers")
	o.addGateways(healths, now)
	o.addUnreadableBlocks(healths)
	o.linkTo("docs/query.md#reading-the-bucket")
	o.addCompaction(healths, now)
	o.linkTo("docs/runbooks.md#musterbuckettasksblocked")
	o.addClaim(healths)
	o.linkTo("docs/recover.md#copies-of-a-cluster")
	o.addBlockFaults(st, healths)
	o.linkTo("docs/bucket.md#lost-blocks")
	o.addRules(st, healths)
	o.linkTo("docs/troubleshoot.md#a-missing-alert")
	o.addDoubledMetrics(st, healths)
	o.linkTo("docs/move-to-muster.md#move-the-rules")
	o.Bucket = bucketStatusOf(healths, now)
	o.addUnusedBucketRetention(st, healths)
	for _, name := range nodesWithoutBucket(healths) {
		o.warn(onNode(name, "grep OBJSTORE /etc/muster/muster.env"), "%s has no bucket, unlike other nodes: its blocks stay on its disk", name)
	}
	for _, name := range nodesWithOtherBucket(healths) {
		o.warn(onNode(name, "grep OBJSTORE /etc/muster/muster.env"), "%s uploads to a different bucket than the other nodes: check its configuration, and that the bucket is mounted", name)
	}
	o.linkTo("docs/long-term-storage.md#set-up-a-bucket")
}

// linkTo gives a section of the manual to the warnings that were added since the last call.
func (o *Status) linkTo(section string) {
	for i := o.linked; i < len(o.Alarms); i++ {
		o.Alarms[i].Manual = cmp.Or(o.Alarms[i].Manual, section)
	}
	o.linked = len(o.Alarms)
}

var problemSections = [problemKinds]string{
	problemLeader:       "docs/troubleshoot.md#no-leader",
	problemNodeDown:     "docs/troubleshoot.md#a-dead-node",
	problemNodeImpaired: "docs/runbooks.md#musternodeimpaired",
	problemControlState: "docs/runbooks.md#mustercontrolstatediffers",
	problemReplicas:     "docs/troubleshoot.md#too-few-replicas",
	problemWrites:       "docs/troubleshoot.md#503-service-unavailable",
	problemLostSamples:  "docs/recover.md#samples-are-lost",
	problemBucket:       "docs/troubleshoot.md#the-bucket-fails",
	problemBucketClaim:  "docs/runbooks.md#musterbucketreadonly",
	problemBlocks:       "docs/runbooks.md#musterbucketblockslost",
	problemHistory:      "docs/query.md#reading-the-bucket",
	problemAlertmanager: "docs/runbooks.md#musternotificationsfail",
	problemCertificate:  "docs/secure.md#renew-a-certificate",
}

// findingSections is indexed by finding.check.
var findingSections = map[string]string{
	"":             "docs/sizing.md#many-tenants",
	"certificates": "docs/runbooks.md#mustercertificateexpires",
	"clocks":       "docs/runbooks.md#musterclockoff",
	"disks":        "docs/troubleshoot.md#a-full-disk",
	"raft":         "docs/runbooks.md#musternodeimpaired",
	"readiness":    "docs/recover.md",
	"state":        "docs/recover.md#a-data-directory-went-back-in-time",
}

func (l loss) section() string {
	switch {
	case l.kind == clusterpb.TenantLoss_TLS_FAILURES:
		return "docs/troubleshoot.md#tls-errors"
	case l.kind == clusterpb.TenantLoss_LIMITED_REQUESTS:
		return "docs/troubleshoot.md#429-too-many-requests"
	case l.kind == clusterpb.TenantLoss_DROPPED_SAMPLES:
		return "docs/tenants.md#relabeling"
	case strings.HasPrefix(l.reason, "401"):
		return "docs/troubleshoot.md#401-unauthorized"
	case strings.HasPrefix(l.reason, "403"):
		return "docs/troubleshoot.md#403-forbidden"
	}
	return "docs/write-api.md#answers"
}
