package rules

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/prometheus/model/rulefmt"
	yamlv2 "go.yaml.in/yaml/v2"

	"github.com/muster-metrics/muster/api/tenancy"
	"github.com/muster-metrics/muster/cluster/ruler/rulefile"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// After each change, a tenant's next change on the same node waits. The pause grows with the namespace, all of which
// is validated and committed: ten changes or about 1 MiB per second.
const minPause, pausePerByte = 100 * time.Millisecond, time.Microsecond

var errConflict = refusef(http.StatusConflict, "other requests keep changing the tenant's rules: send the request again")

// crossOrigin keeps other sites from using a browser's stored password or client certificate.
var crossOrigin = http.NewCrossOriginProtection()

// An edit is a tenant's request to set a group, delete a group, or delete a namespace.
type edit struct {
	*API
	tenant, namespace string
	incarnation       uint64
	actor, source     string
	name              string             // name of the group; "" deletes the namespace
	group             *rulefmt.RuleGroup // nil deletes the group
	bytes             int                // size of the largest text that was parsed
}

func (a *API) serveChange(w http.ResponseWriter, r *http.Request, tenant string) error {
	e := &edit{
		API: a, tenant: tenant, incarnation: a.cluster.State().Tenant(tenant).GetIncarnation(),
		namespace: r.PathValue("namespace"), name: r.PathValue("group"), actor: "tenant " + tenant, source: r.RemoteAddr,
	}
	if token := tenancy.Token(r.Context()); token != nil {
		e.actor += " token " + token.GetId()
	}
	if crossOrigin.Check(r) != nil {
		return refusef(http.StatusForbidden, "cross-origin browser requests may not change rules")
	}
	if err := state.CheckNamespace(e.namespace); err != nil {
		return refusef(http.StatusBadRequest, "%v", err)
	}
	unlock, err := a.changes.lock(r.Context(), tenant)
	if err != nil {
		return err
	}
	defer func() { time.AfterFunc(e.pause(), unlock) }()
	ctx, cancel := context.WithTimeout(r.Context(), requestTimeout)
	defer cancel()
	if r.Method == http.MethodPost {
		if err := e.readGroup(ctx, r.Body); err != nil {
			return err
		}
	}
	if err := e.commit(ctx); err != nil {
		return err
	}
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(http.StatusAccepted)
	_, _ = io.WriteString(w, `{"status":"success"}`) // the client may be gone
	return nil
}

func (e *edit) pause() time.Duration { return minPause + time.Duration(e.bytes)*pausePerByte }

// groupPrefix turns an indented group into a rule file, so that all safeguards for files apply to it.
const groupPrefix = "groups:\n-\n "

var (
	documentStart = regexp.MustCompile(`^\x{FEFF}?(?:((?:\s*#.*\n)*\s*)---)?`)
	lineNumber    = regexp.MustCompile(`\bline \d+`)
)

// readGroup reads and validates the group in a request's body.
func (e *edit) readGroup(ctx context.Context, body io.Reader) error {
	raw, err := io.ReadAll(io.LimitReader(body, state.MaxRuleFileBytes+1))
	e.bytes = len(raw)
	if err != nil {
		return refusef(http.StatusBadRequest, "read the rule group: %v", err)
	}
	if len(raw) > state.MaxRuleFileBytes {
		return refusef(http.StatusRequestEntityTooLarge, "the rule group has more than %d bytes: divide it among several namespaces", state.MaxRuleFileBytes)
	}
	done, err := e.checks.Start(ctx, e.tenant)
	if err != nil {
		return fmt.Errorf("wait for other changes of rules: %w", err)
	}
	defer done()
	text := groupPrefix + strings.ReplaceAll(documentStart.ReplaceAllString(string(raw), "$1"), "\n", "\n ")
	file, err := check(e.cluster.State(), e.tenant, e.namespace, []byte(text), uploadedGroup)
	if err != nil {
		return refusef(http.StatusBadRequest, "invalid rule group: %s", lineNumber.ReplaceAllStringFunc(err.Error(), lineInBody))
	}
	groups, err := rulefile.Decode(file.GetText())
	if err != nil || len(groups) != 1 || len(groups[0].Rules) == 0 {
		return refusef(http.StatusBadRequest, "invalid rule group: want one group in YAML, with a name and at least one rule")
	}
	e.name = groups[0].Name
	e.group = &groups[0]
	return nil
}

// lineInBody subtracts the lines of groupPrefix from a match of lineNumber.
func lineInBody(match string) string {
	n, _ := strconv.Atoi(strings.TrimPrefix(match, "line "))
	return fmt.Sprint("line ", max(n-strings.Count(groupPrefix, "\n"), 1))
}

// commit applies the edit to the latest rules, and starts again if another node has changed them meanwhile.
func (e *edit) commit(ctx context.Context) error {
	for {
		err := e.attempt(ctx)
		if !errors.Is(err, errConflict) {
			return err
		}
		select {
		case <-time.After(rand.N(e.pause())):
		case <-ctx.Done():
			return err
		}
	}
}

func (e *edit) attempt(ctx context.Context) error {
	if _, err := e.cluster.Barrier(ctx); err != nil { // the error has the addresses of nodes, which tenants must not see
		return refusef(http.StatusServiceUnavailable, "the rules were not changed, because this node cannot reach a leader: send the request again")
	}
	st := e.cluster.State()
	if err := CheckSelfService(ctx, st, e.tenant); err != nil {
		return err
	}
	t := st.Tenant(e.tenant)
	if t.GetState() == clusterpb.TenantState_TENANT_SUSPENDED {
		return refusef(http.StatusForbidden, "tenant %s is suspended: its rules can be read, but not changed", e.tenant)
	}
	put, err := e.plan(ctx, st)
	if err != nil || len(put.Files)+len(put.Delete) == 0 {
		return err
	}
	response, err := e.cluster.Propose(ctx, &clusterpb.Command{
		Actor: e.actor, Source: e.source, ExpectedVersion: new(int64(t.GetRulesVersion())), Change: &clusterpb.Command_PutRules{PutRules: put},
	})
	switch kind := response.GetRefusal().GetKind(); {
	case err != nil, kind == clusterpb.Refusal_NO_LEADER, kind == clusterpb.Refusal_UNKNOWN_OUTCOME:
		return refusef(http.StatusServiceUnavailable, "no leader has confirmed the change, which may still be applied: send the request again")
	case kind == clusterpb.Refusal_CONFLICT_VERSION:
		return errConflict
	case response.GetRefusal() != nil:
		return refusef(http.StatusBadRequest, "%s", response.GetRefusal().GetMessage())
	}
	return nil
}

// plan returns the edit as a change of the given state. The change is empty if the state already has the group.
func (e *edit) plan(ctx context.Context, st *state.State) (*clusterpb.PutRules, error) {
	put := &clusterpb.PutRules{Tenant: e.tenant, Incarnation: e.incarnation}
	stored := st.RuleFile(e.tenant, e.namespace)
	if e.name == "" {
		if stored == nil {
			return nil, errNoGroups
		}
		put.Delete = []string{e.namespace}
		return put, nil
	}
	done, err := e.checks.Start(ctx, e.tenant)
	if err != nil {
		return nil, fmt.Errorf("wait for other changes of rules: %w", err)
	}
	defer done()
	var groups []rulefmt.RuleGroup
	if stored != nil {
		e.bytes = max(e.bytes, len(stored.GetText()))
		groups, err = rulefile.Decode(stored.GetText())
		if err != nil {
			return nil, fmt.Errorf("this node cannot read namespace %s: %w", state.Quote(e.namespace), err)
		}
	}
	switch i := slices.IndexFunc(groups, func(g rulefmt.RuleGroup) bool { return g.Name == e.name }); {
	case e.group == nil && i < 0:
		return nil, errNoGroup
	case e.group == nil && len(groups) == 1:
		put.Delete = []string{e.namespace}
		return put, nil
	case e.group == nil:
		groups = slices.Delete(groups, i, i+1)
	case i < 0:
		groups = append(groups, *e.group)
	case reflect.DeepEqual(&groups[i], e.group):
		return put, nil
	default:
		groups[i] = *e.group
	}
	text, err := yamlv2.Marshal(rulefmt.RuleGroups{Groups: groups}) // version 3 changes some texts that begin with white space
	if err != nil {
		return nil, err
	}
	e.bytes = max(e.bytes, len(text))
	file, err := check(st, e.tenant, e.namespace, text, editedFile)
	if err != nil {
		return nil, refusef(http.StatusBadRequest, "namespace %s with this change: %v", state.Quote(e.namespace), err)
	}
	put.Files = []*clusterpb.RuleFile{file}
	return put, nil
}
