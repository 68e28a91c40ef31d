package clusterstatus

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/proto/sendergroup"
)

// SenderGroups lists groups of redundant (HA) senders, such as Prometheus pairs, ordered by the
// latest choice of a preferred sender. All fields are omitted if there are no groups.
type SenderGroups struct {
	Groups      []SenderGroup `json:"sender_groups,omitempty"`
	GroupsTotal int           `json:"sender_groups_total,omitempty"`
	// FullTenants lists the tenants that have reached ha.max_groups. Samples from any further HA
	// sender groups of these tenants are not deduplicated.
	FullTenants []string `json:"tenants_at_max_groups,omitempty"`
}

// SenderGroup describes the preferred sender of an HA group, and when and why it was chosen.
type SenderGroup struct {
	Tenant    string    `json:"tenant"`
	Group     string    `json:"group"`
	Preferred string    `json:"preferred"`
	Since     time.Time `json:"since"`
	Reason    string    `json:"reason"`
	Previous  string    `json:"previous,omitempty"`
	Why       string    `json:"why"` // human-readable form of Reason
}

// statusGroups is the maximum number of HA sender groups in the status.
const statusGroups = 10

// SenderGroupsOf lists at most limit HA sender groups of a tenant, or of all tenants if tenant is
// "".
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
		return fmt.Sprintf("%q was missing most series", g.GetPrevious())
	default:
		return "it was the first to send"
	}
}

// addSenderGroups adds to the status the HA sender groups whose preferred sender was chosen most
// recently, and warns about tenants that have reached their group limit.
func (o *Status) addSenderGroups(st *state.State) {
	o.SenderGroups = SenderGroupsOf(st, "", statusGroups)
	for _, id := range o.FullTenants {
		o.warn(alarmSenderGroups, []Step{{When: "if the tenant needs more groups", Command: "muster tenant set " + id + " --ha-max-groups N"}},
			"tenant %s has reached ha.max_groups: additional sender groups are stored from all their senders", id)
	}
}
