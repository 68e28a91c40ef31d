package admin

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/muster-metrics/muster/cluster"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

const (
	// maxSnapshot is the maximum size of an uploaded snapshot archive in bytes, ten times the size
	// for 100,000 tenants.
	maxSnapshot = 1 << 30
	// snapshotType is the media type of a snapshot archive.
	snapshotType = "application/vnd.muster.snapshot"
)

// getSnapshot sends an archive of the latest control state. With `?consistency=local`, it sends
// this node's local state, which works without a leader.
func (a *lifecycleAPI) getSnapshot(w http.ResponseWriter, r *http.Request) {
	local, err := isLocal(r)
	if err != nil {
		a.fail(w, r, err)
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), a.cfg.ReadTimeout)
	defer cancel()
	out := &snapshotWriter{ResponseWriter: w}
	w.Header().Set("Cache-Control", "no-store")
	if _, err := a.node.WriteSnapshot(ctx, out, local); err != nil {
		if out.started {
			a.log.Warn("sending a snapshot failed", "err", err) // the client detects the truncation by the missing checksum
			return
		}
		a.fail(w, r, err)
	}
}

// snapshotWriter sets the archive's Content-Type on the first write. Until then, the handler can
// still send an error response.
type snapshotWriter struct {
	http.ResponseWriter
	started bool
}

func (l *snapshotWriter) Write(b []byte) (int, error) {
	if !l.started {
		l.started = true
		l.Header().Set("Content-Type", snapshotType)
	}
	return l.ResponseWriter.Write(b)
}

// Restored is the response to a snapshot restore.
type Restored struct {
	Snapshot state.ArchiveHeader      `json:"snapshot"`
	Changes  []state.ObjectDifference `json:"changes"`
	Notes    []string                 `json:"notes"`
	Outcome
	FieldWarnings
}

// postSnapshot restores tenants, ring definitions, settings and tokens from the archive in the body.
// `?prune=true` deletes objects that are not in the archive; `?keep_tokens=true` leaves the access settings and
// existing tokens as they are, which is the default for this cluster's archives; `?confirm=NAME` accepts an archive
// from another cluster.
func (a *lifecycleAPI) postSnapshot(w http.ResponseWriter, r *http.Request, dry bool) (any, error) {
	prune, err := boolParameter(r, "prune")
	if err != nil {
		return nil, err
	}
	keepTokens, err := boolParameter(r, "keep_tokens")
	if err != nil {
		return nil, err
	}
	archive, err := readArchive(w, r)
	if err != nil {
		return nil, err
	}
	if r.URL.Query().Get("keep_tokens") == "" {
		current, err := a.stateFor(r)
		if err != nil {
			return nil, err
		}
		keepTokens = archive.State.Cluster().GetId() == current.Cluster().GetId()
	}
	options := state.RestoreOptions{Prune: prune, KeepTokens: keepTokens, NowMs: a.node.Time().UnixMilli()}
	keptNotes := a.keptDataNotes(r.Context(), archive.State, options)
	st := a.node.State()
	next := afterRestore(st, archive, options)
	ofSenders := append(a.senderWarnings(r.Context(), st, next), a.mergedSeriesWarnings(r, st, next, "")...)
	c := callerOf(r)
	ctx, cancel := context.WithTimeout(r.Context(), a.cfg.ChangeTimeout)
	defer cancel()
	res, err := a.node.Restore(ctx, cluster.RestoreRequest{
		Archive: archive, Prune: prune, KeepTokens: keepTokens, Confirm: r.URL.Query().Get("confirm"), DryRun: dry, Actor: c.actor, Source: c.source,
	})
	if err != nil {
		return nil, err
	}
	out := Restored{
		Snapshot: archive.Header,
		Changes:  append([]state.ObjectDifference{}, res.Difference.Objects...),
		Notes:    append([]string{}, res.Difference.Notes...),
		Outcome:  outcomeOf(res.Answer),
	}
	out.Notes = append(out.Notes, keptNotes...)
	out.Warnings = slices.Concat(ofSenders, res.Difference.Warnings, a.restoreWarnings(archive.State, res.Difference.Objects), restoredRetentionWarnings(st, next))
	out.Warnings = slices.Concat(out.Warnings, a.restoredSeriesWarnings(st, next), a.loweredLimitWarnings(r.Context(), st, next, ""))
	out.DryRun = dry
	if res.Answer == nil {
		out.Revision = a.node.State().Revision()
	}
	w.Header().Set("Muster-Revision", strconv.FormatUint(out.Revision, 10))
	return out, nil
}

// afterRestore predicts the state after a restore, which has the live tenants and tokens that the archive lacks.
func afterRestore(st *state.State, archive *state.Archive, o state.RestoreOptions) *state.State {
	restore := state.Compare(st, archive.State, o).Command(archive.Header)
	next, _ := st.Apply(st.Revision()+1, &clusterpb.Command{TimeMs: o.NowMs, Change: &clusterpb.Command_RestoreState{RestoreState: restore}})
	return next
}

// archiveTimeout is the read timeout for uploading a snapshot archive, which is much larger than
// other request bodies.
const archiveTimeout = time.Hour

// readArchive reads the archive in the request's body.
func readArchive(w http.ResponseWriter, r *http.Request) (*state.Archive, error) {
	_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(archiveTimeout)) // setting a deadline fails without a real connection, as in tests
	archive, err := state.ReadArchive(r.Body)
	if err == nil || errors.Is(err, state.ErrArchive) || errors.As(err, new(*http.MaxBytesError)) {
		return archive, err
	}
	return nil, bad("", "%v", err)
}

// boolParameter parses a boolean query parameter. An absent parameter is false.
func boolParameter(r *http.Request, name string) (bool, error) {
	v := r.URL.Query().Get(name)
	if v == "" {
		return false, nil
	}
	on, err := strconv.ParseBool(v)
	if err != nil {
		return false, bad(name, "%s %q: want true or false", name, v)
	}
	return on, nil
}
