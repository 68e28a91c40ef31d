package admin

import (
	"context"
	"fmt"
	"slices"

	"github.com/dustin/go-humanize"
	"google.golang.org/protobuf/proto"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// KeptData describes the data of a deleted tenant that can still be restored.
type KeptData struct {
	// Bytes is the tenant's disk usage, summed over all replicas. It excludes the bucket.
	Bytes int64 `json:"bytes"`
	// Unmeasured lists the nodes that did not report the tenant's size.
	Unmeasured []string `json:"unmeasured,omitempty"`
	// Tokens holds the IDs of the tenant's tokens.
	Tokens         []string `json:"tokens,omitempty"`
	RuleNamespaces []string `json:"rule_namespaces,omitempty"`
}

// KeptOutcome describes how the creation of a tenant affects a restorable tenant with the same ID.
type KeptOutcome struct {
	Undeleted *KeptData `json:"undeleted,omitempty"`
	Destroyed *KeptData `json:"destroyed,omitempty"`
}

// String lists the data for a message about the tenant.
func (k *KeptData) String() string {
	size := humanize.IBytes(uint64(k.Bytes)) + " on the nodes' disks"
	if len(k.Unmeasured) > 0 {
		size += ", not counting " + state.ShortList(k.Unmeasured)
	}
	text := "all its samples (" + size + ", and any blocks in the bucket)"
	if len(k.Tokens) > 0 {
		text += fmt.Sprintf(", %s (%s)", state.Plural(len(k.Tokens), "token"), state.ShortList(k.Tokens))
	}
	if len(k.RuleNamespaces) > 0 {
		text += fmt.Sprintf(", %s (%s)", state.Plural(len(k.RuleNamespaces), "rule namespace"), state.ShortList(k.RuleNamespaces))
	}
	return text
}

// keptData returns a tenant's current size, with the tokens and rules that it has in st.
func (a *api) keptData(ctx context.Context, st *state.State, id string) *KeptData {
	size := a.node.TenantSize(ctx, id)
	k := &KeptData{Bytes: size.Bytes, Unmeasured: size.Silent, Tokens: tokenIDs(st.TenantWithData(id).GetTokens())}
	for _, file := range st.StoredRuleFiles(id) {
		k.RuleNamespaces = append(k.RuleNamespaces, file.GetNamespace())
	}
	return k
}

func tokenIDs(tokens []*clusterpb.TenantToken) (ids []string) {
	for _, token := range tokens {
		ids = append(ids, token.GetId())
	}
	return ids
}

// afterUndelete splits a PutTenant with undelete into the state after the undeletion and the
// remaining change, whose effects can then be predicted as for a live tenant.
func afterUndelete(st *state.State, cmd *clusterpb.Command, now int64) (*state.State, *clusterpb.Command) {
	undelete := &clusterpb.UndeleteTenant{Id: cmd.GetPutTenant().GetId()}
	next, _ := st.Apply(st.Revision()+1, &clusterpb.Command{TimeMs: now, Change: &clusterpb.Command_UndeleteTenant{UndeleteTenant: undelete}})
	rest := proto.CloneOf(cmd)
	rest.GetPutTenant().Undelete = false
	return next, rest
}

// keptDataNotes describes the data of each restorable tenant that a restore of the snapshot undeletes
// or destroys. It must run before the restore, while the nodes have the samples.
func (a *api) keptDataNotes(ctx context.Context, snapshot *state.State, o state.RestoreOptions) (notes []string) {
	ctx, cancel := context.WithTimeout(ctx, a.cfg.ReadTimeout)
	defer cancel()
	st := a.node.State()
	st.WalkTombstones(func(ts *clusterpb.Tombstone) bool {
		id := ts.GetTenant()
		switch restored := snapshot.Tenant(id); {
		case restored == nil || ts.GetKept() == nil:
		case ts.GetPruned():
			back := a.keptData(ctx, snapshot, id)
			tokens, _ := state.TokensAfterRestore(st, snapshot, id, o)
			back.Tokens = tokenIDs(tokens)
			notes = append(notes, fmt.Sprintf("the restore brings back the pruned tenant %s with %s", id, back))
		default:
			lost := a.keptData(ctx, st, id)
			for _, token := range restored.GetTokens() {
				lost.Tokens = slices.DeleteFunc(lost.Tokens, func(name string) bool { return name == token.GetId() })
			}
			lost.RuleNamespaces = slices.DeleteFunc(lost.RuleNamespaces, func(name string) bool { return snapshot.RuleFile(id, name) != nil })
			notes = append(notes, fmt.Sprintf("the restore destroys the deleted tenant %s with %s", id, lost))
		}
		return true
	})
	return notes
}
