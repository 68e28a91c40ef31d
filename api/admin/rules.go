package admin

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/muster-metrics/muster/api/clusterstatus"
	"github.com/muster-metrics/muster/api/rules"
	"github.com/muster-metrics/muster/api/seriesretention"
	"github.com/muster-metrics/muster/cluster/ruler/rulefile"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// maxDoubledSearch limits how long a change of rules waits for its warning about doubled metrics.
const maxDoubledSearch = 3 * time.Second

// RuleFile is the API representation of a rule namespace.
type RuleFile struct {
	Tenant    string `json:"tenant"`
	Namespace string `json:"namespace"`
	// Text is omitted in lists.
	Text          string `json:"text,omitempty"`
	Rules         uint32 `json:"rules"`
	AlertingRules uint32 `json:"alerting_rules"`
	// Version is the version of all of the tenant's rules, to which If-Match refers.
	Version uint64 `json:"version"`
	provenance
}

// RuleFiles lists a tenant's rule namespaces.
type RuleFiles struct {
	Files []RuleFile `json:"files"`
	// QueryOffsetMs is the tenant's rules.query_offset. It is nil if that is state.DefaultQueryOffset.
	QueryOffsetMs *int64 `json:"query_offset_ms,omitempty"`
	Version       uint64 `json:"version"`
}

// RuleGroups lists rule groups with the state of their evaluation.
type RuleGroups struct {
	Groups []rules.GroupSummary `json:"groups"`
	// Version is the version of the selected tenant's rules.
	Version uint64 `json:"version,omitempty"`
}

// RulesRequest changes a tenant's rule namespaces atomically.
type RulesRequest struct {
	Files  []RuleUpload `json:"files,omitempty"`
	Delete []string     `json:"delete,omitempty"`
	// Prune deletes all namespaces that are not in Files.
	Prune bool `json:"prune,omitempty"`
}

// RuleUpload is the new content of a namespace.
type RuleUpload struct {
	Namespace string `json:"namespace"`
	// Text is required, so that a forgotten field does not empty the namespace.
	Text *string `json:"text"`
	// Name is the file's name for error messages.
	Name string `json:"name,omitempty"`
}

func (u RuleUpload) displayName() string {
	return cmp.Or(state.Truncate(u.Name, 1024), fmt.Sprintf("namespace %q", shorten(u.Namespace)))
}

// ChangedRules is the response to a change of rules.
type ChangedRules struct {
	Outcome
	// Unchanged is true if the tenant already had these files.
	Unchanged bool `json:"unchanged"`
	// Namespaces compares the request with the state at its arrival, so the list is empty for a retry.
	Namespaces []NamespaceChange `json:"namespaces"`
	FieldWarnings
}

// NamespaceChange names the groups that a request adds to, changes in and removes from a namespace.
type NamespaceChange struct {
	Namespace string   `json:"namespace"`
	Change    string   `json:"change"` // "+" creates, "~" changes and "-" deletes the namespace
	Added     []string `json:"added,omitempty"`
	Changed   []string `json:"changed,omitempty"`
	Removed   []string `json:"removed,omitempty"`
}

// ruleTenant returns the tenant whose rules a request names.
func ruleTenant(st *state.State, id string) (*clusterpb.Tenant, error) {
	if !state.ValidTenantID(id) {
		return nil, badTenant("tenant", id)
	}
	if t := st.Tenant(id); t != nil {
		return t, nil
	}
	p := notFound("there is no tenant %q", id)
	p.Next = "`muster tenant list` shows what exists"
	return nil, p
}

func ruleFileOf(t *clusterpb.Tenant, f *clusterpb.RuleFile) RuleFile {
	return RuleFile{
		Tenant: t.GetId(), Namespace: f.GetNamespace(), Rules: f.GetRules(), AlertingRules: f.GetAlertingRules(),
		Version: t.GetRulesVersion(), provenance: provenanceOf(f),
	}
}

func (a *rulesAPI) files(r *http.Request, st *state.State) (object, error) {
	t, err := ruleTenant(st, r.PathValue("id"))
	if err != nil {
		return object{}, err
	}
	o := RuleFiles{Files: []RuleFile{}, Version: t.GetRulesVersion()}
	if offset := st.RuleOptions(t).QueryOffset; offset != state.DefaultQueryOffset {
		o.QueryOffsetMs = new(offset.Milliseconds())
	}
	for _, f := range st.RuleFiles(t.GetId()) {
		o.Files = append(o.Files, ruleFileOf(t, f))
	}
	return object{o, o.Version}, nil
}

func (a *rulesAPI) file(r *http.Request, st *state.State) (object, error) {
	t, err := ruleTenant(st, r.PathValue("id"))
	if err != nil {
		return object{}, err
	}
	f := st.RuleFile(t.GetId(), r.PathValue("namespace"))
	if f == nil {
		return object{}, notFound("tenant %s has no rule namespace %q", t.GetId(), shorten(r.PathValue("namespace")))
	}
	o := ruleFileOf(t, f)
	o.Text = f.GetText()
	return object{o, o.Version}, nil
}

func (a *rulesAPI) groups(r *http.Request, st *state.State) (object, error) {
	id, o := r.URL.Query().Get("tenant"), RuleGroups{Groups: []rules.GroupSummary{}}
	if id != "" {
		t, err := ruleTenant(st, id)
		if err != nil {
			return object{}, err
		}
		o.Version = t.GetRulesVersion()
	}
	if a.cfg.RuleGroups != nil {
		o.Groups = append(o.Groups, a.cfg.RuleGroups(r.Context(), id)...)
	}
	return object{body: o}, nil
}

func (a *rulesAPI) putRules(r *http.Request) (change, error) {
	var o RulesRequest
	if err := decode(r, &o); err != nil {
		return change{}, err
	}
	if len(o.Files)+len(o.Delete) == 0 && !o.Prune {
		return change{}, bad("files", "the request changes nothing: want files, delete or prune")
	}
	return a.changeRules(r, o)
}

func (a *rulesAPI) deleteFile(r *http.Request) (change, error) {
	return a.changeRules(r, RulesRequest{Delete: []string{r.PathValue("namespace")}})
}

// changeRules validates the request's files against the latest state and returns their command.
func (a *rulesAPI) changeRules(r *http.Request, o RulesRequest) (change, error) {
	limit, err := a.timeoutOf(r)
	if err != nil {
		return change{}, err
	}
	ctx, cancel := context.WithTimeout(r.Context(), limit)
	defer cancel()
	if _, err := a.node.Barrier(ctx); err != nil {
		return change{}, err
	}
	st, id := a.node.State(), r.PathValue("id")
	put := &clusterpb.PutRules{Tenant: id, Incarnation: st.Tenant(id).GetIncarnation(), Delete: o.Delete, Prune: o.Prune}
	cmd := &clusterpb.Command{Change: &clusterpb.Command_PutRules{PutRules: put}}
	if _, err := ruleTenant(st, id); err != nil {
		return change{}, err
	}
	if put.Files, err = checkUploads(st, id, o.Files); err != nil {
		return change{}, err
	}
	changes, logged := namespaceChanges(st, put), cmd
	if err := checkBlankFiles(st, put, o.Files, changes); err != nil {
		return change{}, err
	}
	doubled := a.doubledWarnings(ctx, put, min(limit/4, maxDoubledSearch))
	if len(changes) == 0 && len(o.Delete) == 0 && isAccepted(st, cmd) { // a periodic apply must not fill Raft's log with the texts
		logged = &clusterpb.Command{Change: &clusterpb.Command_PutRules{PutRules: &clusterpb.PutRules{Tenant: id, Incarnation: put.Incarnation}}}
	}
	return change{
		command: logged,
		current: func(now *state.State) (object, error) { return a.files(r, now) },
		answer: func(out Outcome) any {
			hasEvent := !out.DryRun && a.node.State().Event(out.Revision) != nil
			return ChangedRules{out, len(changes) == 0 && !hasEvent, changes, FieldWarnings{append(a.ruleWarnings(r, st, cmd), doubled...)}}
		},
	}, nil
}

func isAccepted(st *state.State, cmd *clusterpb.Command) bool {
	_, result := st.Apply(st.Revision()+1, cmd)
	return result.Refusal == nil
}

// maxRuleFaults is the number of errors after which no further file is checked.
const maxRuleFaults = 500

// checkUploads parses and measures files, and lists the errors of all. It stops at the cluster's room, which bounds the work for a request.
func checkUploads(st *state.State, tenant string, uploads []RuleUpload) (files []*clusterpb.RuleFile, err error) {
	total := 0
	var faults []string
	for _, u := range uploads {
		name := u.displayName()
		if err := state.CheckNamespace(u.Namespace); err != nil {
			return nil, bad("files", "%s: %v", cmp.Or(shorten(u.Name), "files"), err)
		}
		if u.Text == nil {
			return nil, bad("files", "%s: the field text is missing", name)
		}
		f, err := rules.Check(st, tenant, u.Namespace, []byte(*u.Text))
		if err != nil {
			for line := range strings.SplitSeq(err.Error(), "\n") {
				faults = append(faults, name+": "+line)
			}
			total += len(*u.Text)
		}
		total += max(f.SizeVT(), int(f.GetExpandedBytes()))
		if len(faults) > 0 && (total > state.MaxClusterRuleBytes || len(faults) > maxRuleFaults) {
			break
		}
		if total > state.MaxClusterRuleBytes {
			return nil, bad("files", "the files exceed the cluster's room of %d MiB with YAML aliases expanded: remove or shorten files", state.MaxClusterRuleBytes>>20)
		}
		files = append(files, f)
	}
	if len(faults) > 0 {
		p := bad("files", "%s", strings.Join(faults, "\n"))
		p.Next = "correct the file and apply it again; nothing was changed"
		return nil, p
	}
	return files, nil
}

// checkBlankFiles refuses a file without content that replaces rules, or with which rules are pruned: it may have had
// a field namespace. Beside files with content, a file that is already stored without content does not stop a prune.
func checkBlankFiles(st *state.State, put *clusterpb.PutRules, uploads []RuleUpload, changes []NamespaceChange) error {
	replaced := map[string]bool{}
	pruned := ""
	for _, c := range changes {
		old := st.RuleFile(put.GetTenant(), c.Namespace)
		switch {
		case old.GetRules() == 0 || slices.Contains(put.GetDelete(), c.Namespace) || isBlank(old):
		case c.Change == "-":
			pruned = c.Namespace
		default:
			replaced[c.Namespace] = true
		}
	}
	onlyBlank := pruned != "" && !slices.ContainsFunc(put.GetFiles(), func(f *clusterpb.RuleFile) bool { return !isBlank(f) })
	for i, f := range put.GetFiles() {
		lost := ""
		switch {
		case replaced[f.GetNamespace()]:
			lost = f.GetNamespace()
		case onlyBlank || st.RuleFile(put.GetTenant(), f.GetNamespace()) == nil:
			lost = pruned
		}
		if lost != "" && isBlank(f) {
			p := bad("files", "%s has no rules, and applying it would delete the rules of namespace %q", uploads[i].displayName(), lost)
			p.Next = "check what produced the file, or write \"groups: []\" into it to delete the rules; nothing was changed"
			return p
		}
	}
	return nil
}

func isBlank(f *clusterpb.RuleFile) bool { return rulefile.IsBlank(f.GetText()) }

// doubledWarnings names the files' recorded metrics that a sender also writes. The status reports those that are not
// found in time.
func (a *rulesAPI) doubledWarnings(ctx context.Context, put *clusterpb.PutRules, limit time.Duration) []string {
	if a.cfg.DoubledMetrics == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	metrics := a.cfg.DoubledMetrics(ctx, put.GetTenant(), put.GetFiles())
	if len(metrics) == 0 {
		return nil
	}
	return []string{clusterstatus.DoubledText(put.GetTenant(), metrics)}
}

// namespaceChanges returns the effect of a command on a state, sorted by namespace.
func namespaceChanges(st *state.State, put *clusterpb.PutRules) []NamespaceChange {
	changes := []NamespaceChange{}
	add := func(sign string, before, after *clusterpb.RuleFile) {
		c := NamespaceChange{Namespace: cmp.Or(before, after).GetNamespace(), Change: sign}
		c.Added, c.Changed, c.Removed = rules.Diff(before, after)
		changes = append(changes, c)
	}
	uploaded := map[string]bool{}
	for _, f := range put.GetFiles() {
		uploaded[f.GetNamespace()] = true
		if old := st.RuleFile(put.GetTenant(), f.GetNamespace()); old == nil {
			add("+", nil, f)
		} else if old.GetText() != f.GetText() {
			add("~", old, f)
		}
	}
	for _, old := range st.RuleFiles(put.GetTenant()) {
		if put.GetPrune() && !uploaded[old.GetNamespace()] || slices.Contains(put.GetDelete(), old.GetNamespace()) {
			add("-", old, nil)
		}
	}
	slices.SortFunc(changes, func(a, b NamespaceChange) int { return strings.Compare(a.Namespace, b.Namespace) })
	return changes
}

// ruleWarnings returns the reasons why the uploaded rules would not take full effect.
func (a *rulesAPI) ruleWarnings(r *http.Request, st *state.State, cmd *clusterpb.Command) []string {
	if len(cmd.GetPutRules().GetFiles()) == 0 {
		return nil
	}
	id := cmd.GetPutRules().GetTenant()
	next, _ := st.Apply(st.Revision()+1, cmd)
	w := warnings{subject: "tenant " + id + ": "}
	if next.Tenant(id).GetState() == clusterpb.TenantState_TENANT_SUSPENDED {
		w.addf("rules are not evaluated while the tenant is suspended; `muster tenant set %s --state active` resumes it", id)
	}
	a.checkAlertmanager(&w, next, id)
	files := cmd.GetPutRules().GetFiles()
	w.add(rules.SplitLabelWarnings(next, id, files...))
	w.add(rules.TenantLabelWarnings(next, id, files, func(label string) bool { return a.hasLabel(r, id, label) }))
	w.add(rules.VmalertWarnings(files))
	w.add(rules.LookbackWarnings(files, next.RuleOptions(next.Tenant(id)).QueryOffset))
	w.add(seriesretention.Compile(next.Tenant(id)).ReachWarnings(files))
	w.add(a.recordedSeriesWarnings(st, next, id, files))
	return w.lines
}

// hasLabel reports whether an active series of a tenant is known to have a label.
func (a *api) hasLabel(r *http.Request, tenant, label string) bool {
	if a.cfg.CountSeries == nil {
		return false
	}
	ctx, cancel := context.WithTimeout(r.Context(), maxDoubledSearch)
	defer cancel()
	counts, _ := a.countRecent(ctx, tenant, label, metricNameOf)
	return len(counts) > 0
}

// checkAlertmanager names the nodes that cannot send a tenant's alerts.
func (a *api) checkAlertmanager(w *warnings, st *state.State, tenant string) {
	name, nodes := rules.LackingAlertmanager(st, a.node.Health(), tenant)
	if len(nodes) == 0 {
		return
	}
	remedy := "add it to --alertmanager.config-file on every node"
	if name == "default" {
		remedy = "start every node with --alertmanager.url"
	}
	outcome := "are not sent"
	if len(clusterstatus.WithAlertmanager(a.node.Health(), name)) > 0 {
		outcome = "depend on other nodes"
	}
	w.addf("Alertmanager %q is not configured on %s, so alerts that are evaluated there %s; %s", name, state.ShortList(nodes), outcome, remedy)
}
