// Package sendergroup has what the control state and the write path both know of identical senders: a
// tenant's options with all defaults filled in, and its groups.
//
// A group is senders of the same series, such as a pair of Prometheus servers. The values of the cluster
// labels name the group, and the value of the replica label names the sender. One sender is preferred;
// the others are standbys.
package sendergroup

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

const (
	// MaxNameBytes bounds the names of groups and senders: senders choose them, and they enter the
	// control state.
	MaxNameBytes = 256
	// Expiry is how long a group is kept after it was last seen.
	Expiry = 24 * time.Hour
)

// Options are a tenant's ha object.
type Options struct {
	ReplicaLabel  string
	ClusterLabels []string
	// Failover is how old a standby's sample is when it is stored although it is not covered.
	Failover  time.Duration
	MaxGroups int
}

var defaults = Options{ReplicaLabel: "__replica__", ClusterLabels: []string{"cluster"}, Failover: 30 * time.Second, MaxGroups: 10_000}

// Resolve returns the options of a tenant from its own ones and those that are set for all tenants, which may be
// nil. The result is nil if the tenant stores all copies.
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

// MergesGroups reports whether the replica label is a cluster label too. Without it, all groups would write the
// same series.
func (o Options) MergesGroups() bool { return slices.Contains(o.ClusterLabels, o.ReplicaLabel) }

// Merge takes each option from the tenant's own ones, else from those for all tenants, else from muster's defaults.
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

// List is the groups of a tenant, sorted by name.
type List []*clusterpb.SenderGroup

// Search returns where the group of that name is, or belongs.
func (l List) Search(name string) (at int, found bool) {
	return slices.BinarySearchFunc(l, name, func(g *clusterpb.SenderGroup, name string) int { return strings.Compare(g.GetName(), name) })
}

// Find returns the group of that name; nil if there is none.
func (l List) Find(name string) *clusterpb.SenderGroup {
	if at, found := l.Search(name); found {
		return l[at]
	}
	return nil
}

// Expired reports whether a group is over at a time in Unix milliseconds. It stays in its list until the
// next choice in its tenant.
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

// ReasonText is why a sender is preferred, as the admin API and the metrics say it: first, lag or
// missing_series.
func ReasonText(r clusterpb.ChoiceReason) string {
	return strings.ToLower(strings.TrimPrefix(r.String(), "CHOICE_"))
}
