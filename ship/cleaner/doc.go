// Package cleaner marks the bucket blocks of deleted tenants, and expired blocks, for deletion. With
// history: manage, it also deletes marked blocks (sweep.go). Otherwise a Thanos Compactor does.
//
// A purge is an entry in the control state that is created when a tenant's deletion becomes final,
// that is, after the deletion delay. It names the tenant and its last deleted incarnation; a tenant
// that is re-created under the same name has a higher incarnation. One member, the bucket worker,
// runs the purges and reports their progress to the control state. It keeps searching for late
// blocks for Schedule.RecheckFor, and then ends the purge. The bucket worker also counts each
// tenant's bytes in the bucket. After each count it marks the blocks that are past their tenant's
// bucket retention, and once a day it deletes unused upload records (retention.go).
//
// This package decides when and on which node a purge runs. listing.Purger decides which blocks belong
// to the deleted tenant.
package cleaner
