package clusterstatus

// alarmKind classifies the problems and warnings of the status. It is an index into alarmKinds.
type alarmKind int

const (
	alarmNoLeader alarmKind = iota
	alarmFewVoters
	alarmNodeDown
	alarmHungDisk
	alarmBrokenLink
	alarmStaleState
	alarmDiverged
	alarmShortSlots
	alarmRepairing
	alarmUnavailable
	alarmNoQuorum
	alarmHeld
	alarmClosedTenant
	alarmLostSamples
	alarmBucketFails
	alarmBucketClaim
	alarmBucketBlocks
	alarmGateway
	alarmAlertmanager
	alarmServedCertificate

	alarmNotReady
	alarmWentBack
	alarmClock
	alarmNodeCertificate
	alarmDiskSpace
	alarmLocalBlocks
	alarmStuckRepair
	alarmOtherBucket
	alarmLostBlocks
	alarmRaftStall

	alarmUnreadableSlots
	alarmSecondCluster
	alarmFewCopies
	alarmZones
	alarmSystemLimit
	alarmMemory
	alarmDroppedBlocks
	alarmRefusedSamples
	alarmRefusedRequests
	alarmUnauthorized
	alarmTokenRefused
	alarmTokenExpires
	alarmForbidden
	alarmRateLimit
	alarmRelabelling
	alarmMoreRefusals
	alarmTLS
	alarmUntrusted
	alarmCertificateExpires
	alarmOTLP
	alarmExternalLabels
	alarmSenderGroups
	alarmStoppedTenants
	alarmCatalogue
	alarmCompaction
	alarmPendingClaim
	alarmNoBucket
	alarmRules
	alarmDoubledMetrics
	alarmSeriesRetention

	alarmKindCount
)

// A paging is the condition under which a problem is critical: service or data is being lost, or soon will be.
type paging int

const (
	pagesAlways paging = iota
	// pagesNever is for problems whose harmful consequences are problems of other kinds, or have their own alert.
	pagesNever
	// pagesUnlessSpare is for a node that runs but counts as failed, which the other kinds do not take into account.
	pagesUnlessSpare
	pagesUnlessRepairing
)

// alarmKinds is the one table from which the status, the console, `cluster verify` and the metrics judge alarms.
var alarmKinds = [alarmKindCount]struct {
	// label is the value of the metrics' label kind. Only kinds with a label can be problems.
	label string
	// check names the check of `cluster verify` that the alarm fails, also as a warning. Each problem has a check.
	check  string
	manual string
	paging paging
}{
	alarmNoLeader:          {"leader", "leader", "docs/troubleshoot.md#no-leader", pagesNever},
	alarmFewVoters:         {"leader", "voters", "docs/troubleshoot.md#no-leader", pagesNever},
	alarmNodeDown:          {"node_down", "contact", "docs/troubleshoot.md#a-dead-node", pagesNever},
	alarmHungDisk:          {"node_impaired", "raft", "docs/runbooks.md#musternodeimpaired", pagesUnlessSpare},
	alarmBrokenLink:        {"node_impaired", "links", "docs/runbooks.md#musternodeimpaired", pagesUnlessSpare},
	alarmStaleState:        {"node_impaired", "state", "docs/runbooks.md#musternodeimpaired", pagesUnlessSpare},
	alarmDiverged:          {"control_state", "state", "docs/runbooks.md#mustercontrolstatediffers", pagesAlways},
	alarmShortSlots:        {"replicas", "rings", "docs/troubleshoot.md#too-few-replicas", pagesNever},
	alarmRepairing:         {"replicas", "copies", "docs/troubleshoot.md#too-few-replicas", pagesUnlessRepairing},
	alarmUnavailable:       {"replicas", "copies", "docs/troubleshoot.md#too-few-replicas", pagesAlways},
	alarmNoQuorum:          {"writes", "rings", "docs/troubleshoot.md#503-service-unavailable", pagesAlways},
	alarmHeld:              {"writes", "state", "docs/nodes.md#from-an-older-release", pagesAlways},
	alarmClosedTenant:      {"writes", "blocks", "docs/troubleshoot.md#503-service-unavailable", pagesAlways},
	alarmLostSamples:       {"lost_samples", "copies", "docs/recover.md#samples-are-lost", pagesAlways},
	alarmBucketFails:       {"bucket", "bucket", "docs/troubleshoot.md#the-bucket-fails", pagesAlways},
	alarmBucketClaim:       {"bucket_claim", "history", "docs/runbooks.md#musterbucketreadonly", pagesAlways},
	alarmBucketBlocks:      {"blocks", "history", "docs/runbooks.md#musterbucketblockslost", pagesAlways},
	alarmGateway:           {"history", "gateways", "docs/query.md#reading-the-bucket", pagesAlways},
	alarmAlertmanager:      {"alertmanager", "alertmanager", "docs/runbooks.md#musternotificationsfail", pagesAlways},
	alarmServedCertificate: {"certificate", "certificates", "docs/own-certificate.md#renew-a-certificate", pagesAlways},

	alarmNotReady:        {check: "readiness", manual: "docs/recover.md"},
	alarmWentBack:        {check: "state", manual: "docs/recover.md#a-data-directory-went-back-in-time"},
	alarmClock:           {check: "clocks", manual: "docs/runbooks.md#musterclockoff"},
	alarmNodeCertificate: {check: "certificates", manual: "docs/runbooks.md#mustercertificateexpires"},
	alarmDiskSpace:       {check: "disks", manual: "docs/troubleshoot.md#a-full-disk"},
	alarmLocalBlocks:     {check: "blocks", manual: "docs/recover.md#a-block-is-damaged"},
	alarmStuckRepair:     {check: "repairs", manual: "docs/troubleshoot.md#too-few-replicas"},
	alarmOtherBucket:     {check: "bucket", manual: "docs/long-term-storage.md#set-up-a-bucket"},
	alarmLostBlocks:      {check: "history", manual: "docs/bucket.md#lost-blocks"},
	alarmRaftStall:       {check: "raft", manual: "docs/runbooks.md#musternodeimpaired"},

	alarmUnreadableSlots:    {manual: "docs/troubleshoot.md#a-dead-node"},
	alarmSecondCluster:      {manual: "docs/recover.md#a-node-has-created-a-second-cluster"},
	alarmFewCopies:          {manual: "docs/troubleshoot.md#too-few-replicas"},
	alarmZones:              {manual: "docs/sizing.md#plan-capacity"},
	alarmSystemLimit:        {manual: "docs/sizing.md#many-tenants"},
	alarmMemory:             {manual: "docs/troubleshoot.md#out-of-memory"},
	alarmDroppedBlocks:      {manual: "docs/troubleshoot.md#a-full-disk"},
	alarmRefusedSamples:     {manual: "docs/troubleshoot.md#400-samples-are-refused"},
	alarmRefusedRequests:    {manual: "docs/write-api.md#answers"},
	alarmUnauthorized:       {manual: "docs/troubleshoot.md#401-unauthorized"},
	alarmTokenRefused:       {manual: "docs/troubleshoot.md#401-unauthorized"},
	alarmTokenExpires:       {manual: "docs/rotate-tokens.md"},
	alarmForbidden:          {manual: "docs/troubleshoot.md#403-forbidden"},
	alarmRateLimit:          {manual: "docs/troubleshoot.md#429-too-many-requests"},
	alarmRelabelling:        {manual: "docs/tenants.md#relabeling"},
	alarmMoreRefusals:       {manual: "docs/write-api.md#senders-and-refused-writes"},
	alarmTLS:                {manual: "docs/troubleshoot.md#tls-errors"},
	alarmUntrusted:          {manual: "docs/secure.md#trust-a-network"},
	alarmCertificateExpires: {manual: "docs/own-certificate.md#renew-a-certificate"},
	alarmOTLP:               {manual: "docs/write-api.md#otlp-conversion"},
	alarmExternalLabels:     {manual: "docs/troubleshoot.md#doubled-sums"},
	alarmSenderGroups:       {manual: "docs/write-api.md#pairs-of-prometheus-servers"},
	alarmStoppedTenants:     {manual: "docs/runbooks.md#mustertenantstopped"},
	alarmCatalogue:          {manual: "docs/query.md#reading-the-bucket"},
	alarmCompaction:         {manual: "docs/runbooks.md#musterbuckettasksblocked"},
	alarmPendingClaim:       {manual: "docs/recover.md#copies-of-a-cluster"},
	alarmNoBucket:           {manual: "docs/long-term-storage.md#set-up-a-bucket"},
	alarmRules:              {manual: "docs/troubleshoot.md#a-missing-alert"},
	alarmDoubledMetrics:     {manual: "docs/move-to-muster.md#move-the-rules"},
	alarmSeriesRetention:    {manual: "docs/runbooks.md#musterseriesretentionshortened"},
}
