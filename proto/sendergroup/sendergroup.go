// Package sendergroup holds the HA deduplication types shared by the control state and the write
// path: a tenant's effective options and its sender groups.
//
// A group is a set of senders with the same series, such as a Prometheus HA pair. The values of the
// cluster labels identify the group, and the value of the replica label identifies the sender. One
// sender is preferred, and the rest are standbys.
package sendergroup

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

const (
	// MaxNameBytes limits the length of group and sender names, which clients choose and the
	// control state stores.
	MaxNameBytes = 256
	// Expiry is how long an HA sender group is kept after it was last seen.
	Expiry = 24 * time.Hour
)

// Options holds a tenant's effective HA settings.
type Options struct {
	ReplicaLabel  string
	ClusterLabels []string
	// Failover is how old a standby sender's sample must be before it is stored, provided that the
	// preferred sender has not delivered data for that time.
	Failover  time.Duration
	MaxGroups int
}

var defaults = Options{ReplicaLabel: "__replica__", ClusterLabels: []string{"cluster"}, Failover: 30 * time.Second, MaxGroups: 10_000}

// Resolve returns a tenant's effective options from its own settings and the cluster-wide defaults,
// either of which may be nil. It returns nil if the tenant's samples are not deduplicated.
func Resolve(own, all *clusterpb.HAOptions) *Options {
	if first := cmp.Or(own, all); first == nil || first.Enabled != nil && !first.GetEnabled() {
		return nil
	}
	o := Merge(own, all)
	if o.MergesGroups() {
		return nil
	}
	return &o
}

// MergesGroups reports whether the replica label is also a cluster label. Removing that label would
// make all groups write the same series.
func (o Options) MergesGroups() bool { return slices.Contains(o.ClusterLabels, o.ReplicaLabel) }

// Merge returns HA options in which each value comes from the tenant's settings (own) if set, then
// from the cluster-wide defaults (all), then from the built-in defaults.
func Merge(own, all *clusterpb.HAOptions) Options {
	o := defaults
	for _, set := range []*clusterpb.HAOptions{all, own} {
		o.ReplicaLabel = cmp.Or(set.GetReplicaLabel(), o.ReplicaLabel)
		o.Failover = cmp.Or(time.Duration(set.GetFailoverMs())*time.Millisecond, o.Failover)
		o.MaxGroups = cmp.Or(int(set.GetMaxGroups()), o.MaxGroups)
		if len(set.GetClusterLabels()) > 0 {
			o.ClusterLabels = set.GetClusterLabels()
		}
	}
	return o
}

// List holds a tenant's HA sender groups, sorted by name.
type List []*clusterpb.SenderGroup

// Search returns the index of the named group, or the index at which to insert it.
func (l List) Search(name string) (at int, found bool) {
	return slices.BinarySearchFunc(l, name, func(g *clusterpb.SenderGroup, name string) int { return strings.Compare(g.GetName(), name) })
}

// Find returns the named group, or nil if it does not exist.
func (l List) Find(name string) *clusterpb.SenderGroup {
	if at, found := l.Search(name); found {
		return l[at]
	}
	return nil
}

// Expired reports whether an HA sender group has expired at the given time, in Unix milliseconds.
// An expired group stays in its tenant's list until the next time that a preferred sender is chosen
// for one of the tenant's groups.
func Expired(g *clusterpb.SenderGroup, now int64) bool {
	return now-g.GetSeenMs() > Expiry.Milliseconds()
}

// Live counts the groups that have not expired at a time in Unix milliseconds.
func (l List) Live(now int64) (n int) {
	for _, g := range l {
		if !Expired(g, now) {
			n++
		}
	}
	return n
}

// ReasonText returns the reason for preferring a sender as shown in the admin API and metrics:
// first, lag or missing_series.
func ReasonText(r clusterpb.ChoiceReason) string {
	return strings.ToLower(strings.TrimPrefix(r.String(), "CHOICE_"))
}
