package state

import (
	"cmp"
	"slices"

	iradix "github.com/hashicorp/go-immutable-radix/v2"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// maxTime is the latest valid command time, in Unix milliseconds: the end of the year 9999.
const maxTime = 253_402_300_799_999

// Apply executes a command at revision rev, its index in the Raft log, and returns the resulting
// state without modifying s. It is deterministic, so every node computes the same state. A refused
// command changes no object, but still advances the revision and has its result recorded (see
// rememberRequest).
func (s *State) Apply(rev uint64, cmd *clusterpb.Command) (*State, Result) {
	if rev <= s.revision {
		return s, Result{Revision: s.revision, Refusal: Invalid("", "revision %d was applied already: the state is at %d", rev, s.revision)}
	}
	if known := s.Request(cmd.GetRequestId()); known != nil {
		next := *s
		next.revision = rev
		return &next, RepeatedResult(known, cmd)
	}
	e := &edit{next: *s, rev: rev, timeMs: cmd.GetTimeMs(), cmd: cmd}
	version, refusal := e.dispatch()
	if refusal != nil {
		e.next, e.changed, version = *s, ChangedKeys{}, 0
	} else if e.action != "" {
		e.recordEvent()
	}
	e.rememberRequest(version, refusal)
	e.next.revision = rev
	return &e.next, Result{Version: version, Revision: rev, Refusal: refusal, Changed: e.changed, Check: cmd.GetCheckState() != nil}
}

// edit holds the next state while a command is being applied. Its methods replace objects and never
// modify an object that another state shares.
type edit struct {
	next   State
	rev    uint64
	timeMs int64
	cmd    *clusterpb.Command

	changed ChangedKeys
	eventDraft
}

// dispatch validates the fields common to all commands and executes the command. It returns the
// version of the written object, or a refusal.
func (e *edit) dispatch() (uint64, *clusterpb.Refusal) {
	switch {
	case e.cmd == nil || e.cmd.GetChange() == nil:
		return 0, Invalid("", "the command has no change that this version knows")
	case e.timeMs < 0 || e.timeMs > maxTime:
		return 0, Invalid("time_ms", "the command's time %d is none", e.timeMs)
	case e.cmd.ExpectedVersion != nil && e.cmd.GetExpectedVersion() < -1:
		return 0, Invalid("expected_version", "expected version %d: want -1 for any, 0 for none, or a version", e.cmd.GetExpectedVersion())
	}
	if c, ok := e.cmd.GetChange().(*clusterpb.Command_Init); ok {
		return initCluster(e, c.Init)
	}
	if e.next.cluster == nil {
		return 0, NotFound("there is no cluster yet: create one with `muster cluster init`, or join one")
	}
	switch c := e.cmd.GetChange().(type) {
	case *clusterpb.Command_PutSettings:
		return putSettings(e, c.PutSettings)
	case *clusterpb.Command_RestoreState:
		return restoreState(e, c.RestoreState)
	case *clusterpb.Command_RecoverCluster:
		return recoverCluster(e, c.RecoverCluster)
	case *clusterpb.Command_RefoundCluster:
		return initFromSnapshot(e, c.RefoundCluster)
	case *clusterpb.Command_ReportFormerState:
		return reportFormerState(e, c.ReportFormerState)
	case *clusterpb.Command_CheckState:
		return 0, nil // changes nothing; the Raft FSM records the state's hash for comparison between members
	case *clusterpb.Command_AcceptLate:
		return acceptLate(e, c.AcceptLate)
	case *clusterpb.Command_AcceptLoss:
		return acceptLoss(e, c.AcceptLoss)
	case *clusterpb.Command_AssignTargets:
		return assignTargets(e, c.AssignTargets)
	case *clusterpb.Command_FitShards:
		return fitShards(e, c.FitShards)
	case *clusterpb.Command_DeleteSeries:
		return deleteSeries(e, c.DeleteSeries)
	case *clusterpb.Command_ChangeDeletion:
		return changeDeletion(e, c.ChangeDeletion)
	case *clusterpb.Command_PutRules:
		return putRules(e, c.PutRules)
	case *clusterpb.Command_SetEvaluators:
		return setEvaluators(e, c.SetEvaluators)
	case *clusterpb.Command_RecordImport:
		return recordImport(e, c.RecordImport)
	case *clusterpb.Command_ClaimBucket:
		return claimBucket(e, c.ClaimBucket)
	case *clusterpb.Command_RecordUploads:
		return recordUploads(e, c.RecordUploads)
	case *clusterpb.Command_DropBlocks:
		return dropBlocks(e, c.DropBlocks)
	case *clusterpb.Command_ConfirmFsync:
		return confirmFsync(e, c.ConfirmFsync)
	case *clusterpb.Command_ChooseSenders:
		return chooseSenders(e, c.ChooseSenders)
	case *clusterpb.Command_RaiseVersion:
		return raiseVersion(e, c.RaiseVersion)
	case *clusterpb.Command_Expire:
		return expire(e, c.Expire)
	default:
		return e.dispatchObject()
	}
}

// dispatchObject executes a command on members, tokens, certificates, rings or tenants.
func (e *edit) dispatchObject() (uint64, *clusterpb.Refusal) {
	switch c := e.cmd.GetChange().(type) {
	case *clusterpb.Command_AddMember:
		return addMember(e, c.AddMember)
	case *clusterpb.Command_ActivateMember:
		return activateMember(e, c.ActivateMember)
	case *clusterpb.Command_UpdateMember:
		return updateMember(e, c.UpdateMember)
	case *clusterpb.Command_RemoveMember:
		return removeMember(e, c.RemoveMember)
	case *clusterpb.Command_DrainMember:
		return drainMember(e, c.DrainMember)
	case *clusterpb.Command_BeginRemoval:
		return beginRemoval(e, c.BeginRemoval)
	case *clusterpb.Command_CreateToken:
		return createToken(e, c.CreateToken)
	case *clusterpb.Command_BindToken:
		return bindToken(e, c.BindToken)
	case *clusterpb.Command_RevokeToken:
		return revokeToken(e, c.RevokeToken)
	case *clusterpb.Command_RotateCa:
		return rotateCA(e, c.RotateCa)
	case *clusterpb.Command_RetireCa:
		return retireCA(e, c.RetireCa)
	case *clusterpb.Command_IssueCertificate:
		return issueCertificate(e, c.IssueCertificate)
	case *clusterpb.Command_RevokeCertificate:
		return revokeCertificate(e, c.RevokeCertificate)
	case *clusterpb.Command_PutRing:
		return putRing(e, c.PutRing)
	case *clusterpb.Command_PutRings:
		return putRings(e, c.PutRings)
	case *clusterpb.Command_MoveTenant:
		return moveTenant(e, c.MoveTenant)
	case *clusterpb.Command_DeleteRing:
		return deleteRing(e, c.DeleteRing)
	case *clusterpb.Command_MoveSlots:
		return moveSlots(e, c.MoveSlots)
	case *clusterpb.Command_RebalanceRing:
		return rebalanceRing(e, c.RebalanceRing)
	case *clusterpb.Command_BeginMove:
		return beginMove(e, c.BeginMove)
	case *clusterpb.Command_EndMove:
		return endMove(e, c.EndMove)
	case *clusterpb.Command_CloseEpochs:
		return closeEpochs(e, c.CloseEpochs)
	case *clusterpb.Command_CloseRoutes:
		return closeRoutes(e, c.CloseRoutes)
	case *clusterpb.Command_SetCustodians:
		return setCustodians(e, c.SetCustodians)
	case *clusterpb.Command_EmptyStore:
		return emptyStore(e, c.EmptyStore)
	case *clusterpb.Command_PutTenant:
		return putTenant(e, c.PutTenant)
	case *clusterpb.Command_DeleteTenant:
		return deleteTenant(e, c.DeleteTenant)
	case *clusterpb.Command_UndeleteTenant:
		return undeleteTenant(e, c.UndeleteTenant)
	case *clusterpb.Command_EndDeletionDelays:
		return endDeletionDelays(e)
	case *clusterpb.Command_ReportPurge:
		return reportPurge(e, c.ReportPurge)
	case *clusterpb.Command_CreateTenantToken:
		return createTenantToken(e, c.CreateTenantToken)
	case *clusterpb.Command_RevokeTenantToken:
		return revokeTenantToken(e, c.RevokeTenantToken)
	default:
		return 0, Invalid("", "the command's change %T is not known to this version", c)
	}
}

// expect refuses the command if the object's version differs from the version that the command
// expects. An object that does not exist has version 0.
func (e *edit) expect(what, name string, version uint64) *clusterpb.Refusal {
	want := e.cmd.GetExpectedVersion()
	if e.cmd.ExpectedVersion == nil || want == -1 || want >= 0 && uint64(want) == version {
		return nil
	}
	return e.conflict(what, name, version)
}

// addHash adds a new object's hash to the state's hash.
func addHash[M object](e *edit, k kind, m M) {
	e.next.objectsHash += objectHash(k, m)
	e.next.textsHash += textHash(k, m)
}

// subtractHash subtracts a removed object's hash from the state's hash.
func subtractHash[M object](e *edit, k kind, m M) {
	e.next.objectsHash -= objectHash(k, m)
	e.next.textsHash -= textHash(k, m)
}

// insert adds an object to one of the state's trees, replacing any object with the same key.
func insert[M object](e *edit, t *iradix.Tree[M], key []byte, k kind, m M) *iradix.Tree[M] {
	next, old, had := t.Insert(key, m)
	if had {
		subtractHash(e, k, old)
	}
	addHash(e, k, m)
	return next
}

// remove deletes the object with the given key from one of the state's trees.
func remove[M object](e *edit, t *iradix.Tree[M], key []byte, k kind) *iradix.Tree[M] {
	next, old, had := t.Delete(key)
	if had {
		subtractHash(e, k, old)
	}
	return next
}

// copyOf returns a deep copy of an object that is safe to modify, or nil for nil.
func copyOf[M proto.Message](m M) M {
	c := proto.CloneOf(m)
	dropUnknownFields(c.ProtoReflect())
	return c
}

// dropUnknownFields removes unknown protobuf fields, which objects in the state must not contain.
func dropUnknownFields(m protoreflect.Message) {
	if !m.IsValid() {
		return
	}
	m.SetUnknown(nil)
	m.Range(func(fd protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		if fd.Message() != nil && !fd.IsList() && !fd.IsMap() {
			dropUnknownFields(v.Message())
		}
		return true
	})
}

// firstRefusal returns the first non-nil refusal, or nil if all checks passed.
func firstRefusal(checks ...*clusterpb.Refusal) *clusterpb.Refusal { return cmp.Or(checks...) }

// withObjectAt returns a copy of the list with v at index i. If the found argument is true, v
// replaces the existing element; otherwise v is inserted before it.
func withObjectAt[T any](list []T, i int, found bool, v T) []T {
	rest := list[i:]
	if found {
		rest = rest[1:]
	}
	return slices.Concat(list[:i], []T{v}, rest)
}

// withoutObjectAt returns a copy of list without the element at index i.
func withoutObjectAt[T any](list []T, i int) []T { return slices.Concat(list[:i], list[i+1:]) }
