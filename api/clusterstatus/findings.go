package clusterstatus

import (
	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// addFindings adds the problems and warnings of all checks. In sure, members whose report is late count as failed.
func (o *Status) addFindings(in StatusInputs, sure []*clusterpb.Health) {
	st, healths, now := in.State, in.Healths, in.Now.UnixMilli()
	for _, r := range st.Rings() {
		o.addRing(st, r, healths, in.Plan)
	}
	o.addNodes(st, healths)
	o.addTakenAddresses(healths)
	o.addOtherBackups(healths)
	o.addCopies(health.CoverageOf(st, healths, now))
	o.addRepairs(health.StoreRepairs(st, healths))
	o.addStorage(st, healths)
	o.addZones(st, sure, now)
	o.addThrottled(healths)
	o.addShortages(healths)
	o.addDrops(healths)
	o.addRefusals(healths)
	o.addLosses(healths)
	o.addUntrusted(st, healths)
	o.addServedCertificates(healths, in.Now)
	o.addDeltas(healths)
	o.addMergedScopes(st, healths)
	o.addExternalLabels(st, healths)
	o.addSenderGroups(st)
	o.addGateways(healths, now)
	o.addUnreadableBlocks(healths)
	o.addCompaction(healths, now)
	o.addClaim(healths)
	o.addBlockFaults(st, healths)
	o.addRules(st, healths)
	o.addDoubledMetrics(st, healths)
	o.Bucket = bucketStatusOf(healths, now)
	o.addUnusedBucketRetention(st, healths)
	o.addShortenedRetentions(st, in.UndoCommand)
	for _, name := range nodesWithoutBucket(healths) {
		o.nodeWarning(alarmOtherBucket, name, onNode(name, "grep OBJSTORE /etc/muster/muster.env"), "%s has no bucket, unlike other nodes: its blocks stay on its disk", name)
	}
	for _, name := range nodesWithOtherBucket(healths) {
		o.nodeWarning(alarmOtherBucket, name, onNode(name, "grep OBJSTORE /etc/muster/muster.env"), "%s uploads to a different bucket than the other nodes: check its configuration, and that the bucket is mounted", name)
	}
}
