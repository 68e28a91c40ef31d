package reports

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/proto"

	"github.com/muster-metrics/muster/api/tenancy"
	"github.com/muster-metrics/muster/api/tokenuse"
	"github.com/muster-metrics/muster/cluster/fanout"
	"github.com/muster-metrics/muster/cluster/state"
)

const (
	// maxLabelLookups is the number of tenants whose label values are read concurrently.
	maxLabelLookups = 8
	// maxNamedWriters limits the tenants that one warning names, and the number of warnings.
	maxNamedWriters = 50
)

// LabelValues returns the values of a label in a tenant's series since a time.
type LabelValues func(ctx context.Context, tenant, label string, since time.Duration) ([]string, error)

// Writers predicts the effect of a change of settings on the cluster's current senders.
type Writers struct {
	current fanout.Call[struct{}, memberWriters]
	values  LabelValues
}

type memberWriters struct {
	Writers  []tenancy.CurrentWriter `json:"writers"`
	Complete bool                    `json:"complete"`
}

// NewWriters registers the handler through which other members request this node's writers.
func NewWriters(group *fanout.Group, log *tenancy.WriterLog, values LabelValues) *Writers {
	own := func(context.Context, struct{}) (out memberWriters, _ error) {
		out.Writers, out.Complete = log.Current()
		return out, nil
	}
	return &Writers{current: fanout.Handle(group, "writers", own), values: values}
}

// Warnings names the tenants whose senders are refused, or write to another tenant, after a change from st to next.
func (r *Writers) Warnings(ctx context.Context, st, next *state.State) []string {
	was, is := st.Settings(), next.Settings()
	label := is.GetSplitTenantLabel()
	relabels := label != was.GetSplitTenantLabel()
	if !relabels && is.GetTenantAuth() == was.GetTenantAuth() && is.GetTenantCertificateField() == was.GetTenantCertificateField() {
		return nil
	}
	writers, warnings := r.collect(ctx, st)
	var values map[string][]string
	if relabels && label != "" {
		var unread []string
		values, unread = r.labelValues(ctx, writers, label)
		if len(unread) > 0 {
			warnings = append(warnings, fmt.Sprintf("the values of the label %s were not checked in %s, whose senders may be refused", label, state.ShortList(unread)))
		}
	}
	found, undecided, replaced := effects{}, effects{}, effects{}
	accepted := acceptedWrites(next, writers)
	for _, w := range writers {
		home, refusal := w.RequestTenant(next)
		if refusal != "" {
			switch activityOf(w, accepted[w.Tenant]) {
			case tokenuse.Writing:
				found.add(w, "are refused and drop their samples, because "+refusal)
			case tokenuse.Undecided:
				undecided.add(w, "are refused if "+refusal)
			case tokenuse.Idle:
				replaced.add(w, "are refused if "+refusal)
			}
			continue
		}
		if home != w.Tenant && (w.From == "" || relabels) {
			found.add(w, "write to tenant "+home+" instead")
		}
		if values != nil {
			found.addSplit(next, w, slices.DeleteFunc(slices.Clone(values[w.Tenant]), func(to string) bool { return to == home }))
		}
	}
	const since = "the last such write was %s ago, and an accepted credential has written since"
	recheck := fmt.Sprintf("; both were in use at once, so check again in %.0fs whether every sender has switched", tokenuse.AlongsideFor.Seconds())
	return slices.Concat(
		found.texts("their last write was %s ago"),
		undecided.texts(since+recheck),
		replaced.texts(since),
		warnings,
	)
}

// CAWarnings names the tenants whose senders verify the nodes with the cluster's CA.
func (r *Writers) CAWarnings(ctx context.Context, st *state.State) []string {
	writers, warnings := r.collect(ctx, st)
	found := effects{}
	for _, w := range writers {
		if w.ClusterCA {
			found.add(w, "need the new output of `muster cert ca` as their CA file, and cannot write without it once the old CA is dropped")
		}
	}
	return append(found.texts("their last write was %s ago"), warnings...)
}

// acceptedWrites returns, by tenant, the writes of the writers that the settings of next accept.
func acceptedWrites(next *state.State, writers []tenancy.CurrentWriter) map[string][]tokenuse.Writes {
	accepted := map[string][]tokenuse.Writes{}
	for _, w := range writers {
		if _, refusal := w.RequestTenant(next); refusal == "" {
			accepted[w.Tenant] = append(accepted[w.Tenant], tokenuse.Writes{First: w.FirstAge, Last: w.Age})
		}
	}
	return accepted
}

// activityOf judges a current writer by the accepted writers of its tenant, any of which may have replaced it.
func activityOf(w tenancy.CurrentWriter, accepted []tokenuse.Writes) tokenuse.Activity {
	activity := tokenuse.Writing
	for _, other := range accepted {
		activity = max(activity, tokenuse.ActivityOf(w.Age, &other))
	}
	return activity
}

// mergeWriters combines the members' entries of each writer, whose requests a load balancer may spread.
func mergeWriters(all []tenancy.CurrentWriter) []tenancy.CurrentWriter {
	merged := map[tenancy.Writer]tenancy.CurrentWriter{}
	for _, w := range all {
		if other, known := merged[w.Writer]; known {
			w.Age = min(w.Age, other.Age)
			w.FirstAge = max(w.FirstAge, other.FirstAge)
		}
		merged[w.Writer] = w
	}
	return slices.Collect(maps.Values(merged))
}

// collect returns all members' writers, except for writers that st already refuses.
func (r *Writers) collect(ctx context.Context, st *state.State) (all []tenancy.CurrentWriter, warnings []string) {
	answers, unchecked := r.current.DoAll(ctx, struct{}{})
	for _, a := range answers {
		all = append(all, a.Body.Writers...)
		if !a.Body.Complete {
			unchecked = append(unchecked, a.Node)
		}
	}
	if len(unchecked) > 0 {
		warnings = []string{"not all senders of " + state.ShortList(unchecked) + " could be checked against this change"}
	}
	return slices.DeleteFunc(mergeWriters(all), func(w tenancy.CurrentWriter) bool {
		_, refusal := w.RequestTenant(st)
		return refusal != "" || (w.Token != "" && state.TenantToken(st.Tenant(w.Owner), w.Token) == nil)
	}), warnings
}

// labelValues returns the values of a label in each writer's tenant, and the tenants that could not be read.
func (r *Writers) labelValues(ctx context.Context, writers []tenancy.CurrentWriter, label string) (values map[string][]string, unread []string) {
	values = map[string][]string{}
	for _, w := range writers {
		values[w.Tenant] = nil
	}
	var mu sync.Mutex
	var g errgroup.Group
	g.SetLimit(maxLabelLookups)
	for _, tenant := range slices.Collect(maps.Keys(values)) {
		g.Go(func() error {
			found, err := r.values(ctx, tenant, label, tenancy.WriterAge)
			mu.Lock()
			defer mu.Unlock()
			values[tenant] = found
			if err != nil {
				unread = append(unread, tenant)
			}
			return nil
		})
	}
	_ = g.Wait()
	slices.Sort(unread)
	return values, unread
}

// effects maps the description of an effect to the affected tenants, each with the age of its last affected write.
type effects map[string]map[string]time.Duration

func (e effects) add(w tenancy.CurrentWriter, effect string) {
	if e[effect] == nil {
		e[effect] = map[string]time.Duration{}
	}
	if age, known := e[effect][w.Tenant]; !known || w.Age < age {
		e[effect][w.Tenant] = w.Age
	}
}

// addSplit adds the effects of a new split_tenant_label, which sends some of a writer's series to the given tenants.
func (e effects) addSplit(next *state.State, w tenancy.CurrentWriter, targets []string) {
	label := next.Settings().GetSplitTenantLabel()
	own := next.Tenant(w.Tenant)
	room := next.Settings().GetMaxTenants() - int64(next.TenantCount())
	var refused, otherHA []string
	for _, to := range targets {
		t := next.Tenant(to)
		if !w.MaySplit(next, to) || (t == nil && room <= 0) {
			refused = append(refused, state.Quote(to))
			continue
		}
		if t == nil {
			room--
		}
		if !proto.Equal(own.GetSpec().GetHa(), t.GetSpec().GetHa()) {
			otherHA = append(otherHA, to)
		}
	}
	if len(refused) > 0 {
		e.add(w, fmt.Sprintf("drop any series whose label %s is %s, because they may not write for such a tenant", label, state.ShortList(refused)))
	}
	if len(otherHA) > 0 {
		e.add(w, "write to "+state.ShortList(otherHA)+" with other ha settings, so a pair's samples may count twice")
	}
	if len(next.TenantConfig(own).Relabel.GetRules()) > 0 {
		e.add(w, "get the relabel rules of the tenant in the label "+label+" instead, and values that the current rules remove were not checked")
	}
	unread := slices.ContainsFunc(targets, func(id string) bool { return !state.RulesRead(own, id) })
	if unread && len(next.RuleFiles(w.Tenant)) > 0 {
		e.add(w, "write series to other tenants, where their tenant's recording and alerting rules cannot read them")
	}
}

// texts returns one warning per effect. ageFormat formats the age of the last affected write.
func (e effects) texts(ageFormat string) (out []string) {
	for _, effect := range slices.Sorted(maps.Keys(e)) {
		tenants := strings.Join(firstItems(slices.Sorted(maps.Keys(e[effect]))), ", ")
		age := slices.Min(slices.Collect(maps.Values(e[effect])))
		out = append(out, fmt.Sprintf("with this change, senders of %s %s; "+ageFormat, tenants, effect, age.Round(time.Second)))
	}
	return firstItems(out)
}

func firstItems(all []string) []string {
	if more := len(all) - maxNamedWriters; more > 0 {
		return append(all[:maxNamedWriters], fmt.Sprintf("and %d more", more))
	}
	return all
}
