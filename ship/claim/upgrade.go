package claim

import (
	"time"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ship/catalogue"
)

// Release 0.6.0 records nothing that tells its data directories from a clone. The first claim on a bucket with its
// catalogue is therefore provisional: the cluster uploads at once, but destroys nothing until an original would have
// written the next catalogue. The time is part of the catalogue, so a restart neither ends nor repeats the wait.

// provisionalPeriod is how long the cluster watches for an original that was stopped for the trial of an upgrade.
const provisionalPeriod = 7 * 24 * time.Hour

// isProvisional reports whether a claim has replaced a catalogue without a take-over.
func isProvisional(c *clusterpb.BucketClaim) bool {
	return isListing(c.GetReplaces()) && c.GetTakenMs() == 0 && c.GetResumedMs() == 0
}

// listingText describes a catalogue as a renewal. The texts sort by time.
func listingText(listedMs int64) string { return listingPrefix + state.TimeText(listedMs) }

// upgrade returns the last known catalogue of release 0.6.0, or the zero value.
func (f facts) upgrade() catalogue.Upgrade {
	stored := f.listing.UpgradeAt(f.now)
	cached := f.cached.UpgradeAt(f.now)
	if cached.ListedMs > stored.ListedMs || (cached.ListedMs == stored.ListedMs && cached.ReplacedMs < stored.ReplacedMs) {
		return cached
	}
	return stored
}

// isUpgradedWithin reports whether a catalogue of release 0.6.0 has been replaced recently, or not at all.
func (f facts) isUpgradedWithin(d time.Duration) bool {
	u := f.upgrade()
	return u.ListedMs != 0 && time.UnixMilli(f.now).Sub(time.UnixMilli(u.ReplacedMs)).Abs() < d
}

// hasRecordOfTrial reports whether the record is a clone's, which has lost the bucket to release 0.6.0 again.
func (f facts) hasRecordOfTrial() bool {
	return f.record != nil && f.record.Provisional && f.record.RenewedMs < f.upgrade().ListedMs
}

// updateProvisional makes a first claim provisional if necessary, and ends that state.
func (f facts) updateProvisional(c *clusterpb.BucketClaim, isFirst bool) {
	switch {
	case c.GetOther() != nil:
	case isFirst && f.record == nil && f.listing != nil && f.isUpgradedWithin(provisionalPeriod):
		c.Replaces = listingText(f.upgrade().ListedMs)
	case isProvisional(c) && !f.isUpgradedWithin(provisionalPeriod):
		c.Replaces = ""
	}
}

// upgradeWaitEnd returns the time until which a claim allows no destruction, or 0.
func (f facts) upgradeWaitEnd(c *clusterpb.BucketClaim) int64 {
	if !isProvisional(c) || !f.isUpgradedWithin(silence) {
		return 0
	}
	return f.upgrade().ReplacedMs + silence.Milliseconds()
}
