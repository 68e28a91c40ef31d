package admin

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/proto/sendergroup"
)

// haObject says how identical senders of a tenant are told apart. It is on unless Enabled is false.
type haObject struct {
	Enabled       *bool     `json:"enabled,omitempty"`
	ReplicaLabel  *string   `json:"replica_label,omitempty"`
	ClusterLabels []string  `json:"cluster_labels,omitempty"`
	Failover      *duration `json:"failover,omitempty"`
	MaxGroups     *int64    `json:"max_groups,omitempty"`
}

func haOf(o *clusterpb.HAOptions) *haObject {
	if o == nil {
		return nil
	}
	enabled := o.Enabled == nil || o.GetEnabled()
	return &haObject{
		Enabled: &enabled, ReplicaLabel: o.ReplicaLabel, ClusterLabels: o.GetClusterLabels(), Failover: durationOrNil(o.FailoverMs), MaxGroups: o.MaxGroups,
	}
}

// options converts the object for the control state. prefix is the path of its fields in the body.
func (o *haObject) options(prefix string) (*clusterpb.HAOptions, error) {
	if o == nil {
		return nil, nil //nolint:nilnil // left out stays left out.
	}
	if o.ClusterLabels != nil && len(o.ClusterLabels) == 0 {
		return nil, bad(prefix+"cluster_labels", "%scluster_labels is empty: name a label that both senders have with the same value", prefix)
	}
	failover, err := o.Failover.milliseconds(prefix + "failover")
	enabled := o.Enabled == nil || *o.Enabled
	return &clusterpb.HAOptions{Enabled: &enabled, ReplicaLabel: o.ReplicaLabel, ClusterLabels: o.ClusterLabels, FailoverMs: failover, MaxGroups: o.MaxGroups}, err
}

// SenderGroups are groups of identical senders, the latest choices first. All fields are absent if there are none.
type SenderGroups struct {
	Groups      []SenderGroup `json:"sender_groups,omitempty"`
	GroupsTotal int           `json:"sender_groups_total,omitempty"`
	// FullTenants have as many groups as they may: further ones are stored from all senders.
	FullTenants []string `json:"tenants_at_max_groups,omitempty"`
}

// SenderGroup says who is preferred in a group, since when and why.
type SenderGroup struct {
	Tenant    string    `json:"tenant"`
	Group     string    `json:"group"`
	Preferred string    `json:"preferred"`
	Since     time.Time `json:"since"`
	Reason    string    `json:"reason"`
	Previous  string    `json:"previous,omitempty"`
	Why       string    `json:"why"` // the reason in words
}

// statusGroups is how many groups the status lists.
const statusGroups = 10

// SenderGroupsOf lists at most limit groups of a tenant, or of all if that is "".
func SenderGroupsOf(st *state.State, tenant string, limit int) (out SenderGroups) {
	type entry struct {
		tenant string
		*clusterpb.SenderGroup
	}
	var all []entry
	count := map[*clusterpb.Tenant]int{}
	st.WalkSenderGroups(time.Now().UnixMilli(), func(t *clusterpb.Tenant, g *clusterpb.SenderGroup) {
		if tenant != "" && t.GetId() != tenant {
			return
		}
		all = append(all, entry{t.GetId(), g})
		if count[t]++; count[t] == st.HA(t).MaxGroups && len(out.FullTenants) < limit {
			out.FullTenants = append(out.FullTenants, t.GetId())
		}
	})
	slices.SortStableFunc(all, func(a, b entry) int { return cmp.Compare(b.GetSinceMs(), a.GetSinceMs()) })
	out.GroupsTotal = len(all)
	for _, g := range all[:min(len(all), limit)] {
		out.Groups = append(out.Groups, SenderGroup{
			Tenant: g.tenant, Group: g.GetName(), Preferred: g.GetPreferred(), Since: time.UnixMilli(g.GetSinceMs()).UTC().Truncate(time.Second),
			Reason: sendergroup.ReasonText(g.GetReason()), Previous: g.GetPrevious(), Why: whyPreferred(g.SenderGroup),
		})
	}
	return out
}

func whyPreferred(g *clusterpb.SenderGroup) string {
	switch g.GetReason() {
	case clusterpb.ChoiceReason_CHOICE_LAG:
		return fmt.Sprintf("the samples of %q were behind", g.GetPrevious())
	case clusterpb.ChoiceReason_CHOICE_MISSING_SERIES:
		return fmt.Sprintf("%q lacked most series", g.GetPrevious())
	default:
		return "it was the first to send"
	}
}

// addSenderGroups lists the groups with the latest choices, and warns of tenants that may have no more.
func (o *Status) addSenderGroups(st *state.State) {
	o.SenderGroups = SenderGroupsOf(st, "", statusGroups)
	for _, id := range o.FullTenants {
		o.warn([]Step{{When: "if it needs more", Command: "muster tenant set " + id + " --ha-max-groups N"}},
			"tenant %s has as many groups of senders as ha.max_groups allows: further groups are stored from all their senders", id)
	}
}
