package decommission

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/tsdb"
)

// Propose submits a change to the control state; see cluster.Node.Propose.
type Propose func(ctx context.Context, cmd *clusterpb.Command) (*clusterpb.ProposeResponse, error)

// Bucket is the object storage that blocks are uploaded to.
type Bucket interface {
	// Ship uploads the blocks that are missing from the bucket, and verifies them.
	Ship(ctx context.Context) error
	// HasCopy reports whether a complete copy of the block was found in the bucket.
	HasCopy(key tsdb.Key, block ulid.ULID) bool
}

// EvacuatorConfig configures an Evacuator. Bucket, Every, Now and Log are optional.
type EvacuatorConfig struct {
	Node    string
	Store   [16]byte
	State   func() *state.State
	Propose Propose
	// Announced returns the highest control state revision that this node has confirmed in its
	// heartbeat, meaning that it has no write in flight that is based on an older state.
	Announced func() uint64
	// Current reports whether a leader has confirmed the control state since this node started.
	Current func() bool
	Data    *tsdb.DB // the node's own storage
	// Bucket is nil if blocks are not uploaded.
	Bucket Bucket
	// Every is how often the node checks whether it is being removed. Default 1s.
	Every time.Duration
	Now   func() time.Time
	Log   *slog.Logger
}

// Evacuator compacts this node's heads and uploads its blocks once the node is being removed and no
// longer holds any slots. The leader then has other nodes copy the node's epochs.
type Evacuator struct {
	cfg EvacuatorConfig
	log *slog.Logger

	cutTenants map[tsdb.Key]bool // tenants whose heads have been compacted during the current removal
	cutVersion uint64            // version of this node's member record when the removal started; identifies the removal

	mu      sync.Mutex
	emptied bool
	text    string // description of the current stage of the removal and its progress
	stage   string // stage of the removal that the current attempt has reached
	failure failure
}

// failure records why a stage of the node's removal failed. It stays visible in the status while
// the next attempt repeats the earlier stages.
type failure struct {
	stage string
	err   string // error text; empty if there is no failure
	since time.Time
}

// NewEvacuator returns an Evacuator. Call Run to start it.
func NewEvacuator(cfg EvacuatorConfig) *Evacuator {
	cfg.Every = cmp.Or(cfg.Every, time.Second)
	cfg.Log = cmp.Or(cfg.Log, slog.New(slog.DiscardHandler))
	if cfg.Now == nil {
		cfg.Now = time.Now
	}
	return &Evacuator{cfg: cfg, log: cfg.Log, cutTenants: map[tsdb.Key]bool{}}
}

// Run periodically checks whether the node is being removed, and if so empties its store. It
// returns when ctx is canceled.
func (l *Evacuator) Run(ctx context.Context) error {
	tick := time.NewTicker(l.cfg.Every)
	defer tick.Stop()
	for {
		l.step(ctx)
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
	}
}

// Progress reports whether this node's store has been emptied, and describes either the current
// stage or the failing stage and since when it has failed. The text is empty if the node is not
// being removed.
func (l *Evacuator) Progress() (emptied bool, text string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if f := l.failure; f.err != "" {
		return l.emptied, fmt.Sprintf("%s: %s (failing since %s)", f.stage, f.err, f.since.UTC().Format(time.RFC3339))
	}
	return l.emptied, l.text
}

// setProgress records the current stage of the node's removal. Reaching the next stage clears a
// failure of the previous stage.
func (l *Evacuator) setProgress(stage, format string, args ...any) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.stage == l.failure.stage && stage != l.stage {
		l.failure = failure{}
	}
	l.stage, l.text = stage, stage+": "+fmt.Sprintf(format, args...)
}

// setFailure records why the current stage of the node's removal failed. Only new errors are
// logged.
func (l *Evacuator) setFailure(err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.failure.err != err.Error() {
		l.log.Warn("node removal failed, retrying", "stage", l.stage, "err", err)
	}
	if l.failure.err == "" || l.failure.stage != l.stage {
		l.failure = failure{stage: l.stage, since: l.cfg.Now()}
	}
	l.failure.err = err.Error()
}

// setStatus replaces the progress and clears any failure.
func (l *Evacuator) setStatus(emptied bool, text string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.emptied, l.text, l.failure = emptied, text, failure{}
}

// waitingError describes the condition that the removal is waiting for. It does not indicate a
// failure.
type waitingError string

func (w waitingError) Error() string { return string(w) }

// step makes one attempt to compact and upload all of the store's samples, if the node is being
// removed.
func (l *Evacuator) step(ctx context.Context) {
	st := l.cfg.State()
	m, own := st.Member(l.cfg.Node), st.StoreByID(l.cfg.Store[:])
	if own == nil || m.GetStore() != own.GetNumber() || m.GetState() != clusterpb.MemberState_REMOVING {
		l.reset()
		return
	}
	if l.cutVersion != m.GetVersion() {
		clear(l.cutTenants)
		l.cutVersion = m.GetVersion()
	}
	l.mu.Lock()
	l.stage = ""
	l.mu.Unlock()
	err := l.emptyStore(ctx, st, own)
	var wait waitingError
	var dismissed *state.DismissedError
	switch {
	case err == nil:
		l.showResult(l.cfg.State(), own)
	case ctx.Err() != nil:
	case errors.As(err, &dismissed): // the node has already been removed, which is reported elsewhere
	case errors.As(err, &wait):
		l.setStatus(false, "waiting "+string(wait))
	default:
		l.setFailure(err)
	}
}

// reset clears all progress, because this node is not being removed.
func (l *Evacuator) reset() {
	clear(l.cutTenants)
	l.cutVersion = 0
	l.setStatus(false, "")
}

// showResult updates the removal progress to say that this node has finished its work, once the
// control state records the store as emptied.
func (l *Evacuator) showResult(st *state.State, own *clusterpb.Store) {
	store := st.Store(ring.Store(own.GetNumber()))
	if store.GetEmptied() == 0 {
		return // this node has not applied the EmptyStore command yet
	}
	var kept string
	if store.GetInBucket() {
		kept = ", all blocks are in the bucket"
	}
	l.setStatus(true, fmt.Sprintf("emptied at revision %d%s", store.GetEmptied(), kept))
}

// emptyStore prepares the store for the node's removal: it waits for the last write, compacts the
// heads, uploads the blocks and notifies the leader. Each stage skips completed work, so that the
// next attempt, or the next process after a crash, can resume; see doc.go.
func (l *Evacuator) emptyStore(ctx context.Context, st *state.State, own *clusterpb.Store) error {
	if own.GetEmptied() != 0 {
		return nil
	}
	if err := l.checkDrained(st, ring.Store(own.GetNumber())); err != nil {
		return err
	}
	keys, err := l.cutHeads(ctx, st)
	if err != nil {
		return err
	}
	shipped, err := l.shipBlocks(ctx, keys)
	if err != nil {
		return err
	}
	if kept := st.StoresKeptBy(ring.Store(own.GetNumber())); len(kept) > 0 {
		return waitingError("for the copying of the blocks that it keeps for " + kept[0].GetNode())
	}
	l.setProgress("notifying the leader", "store %d is empty", own.GetNumber())
	return propose(ctx, l.cfg.Propose, l.cfg.State(), &clusterpb.Command{Change: &clusterpb.Command_EmptyStore{
		EmptyStore: &clusterpb.EmptyStore{Store: own.GetNumber(), InBucket: shipped},
	}})
}

// checkDrained returns an error while samples could still arrive: while the node holds slots, may
// receive writes routed by an older slot table, or has such a write in flight.
func (l *Evacuator) checkDrained(st *state.State, own ring.Store) error {
	switch d := st.StoreUse(own); {
	case !l.cfg.Current():
		return waitingError("for a leader to confirm the cluster state after this node's start")
	case d.Slots > 0:
		return waitingError(fmt.Sprintf("for %d slots of ring %s to move away", d.Slots, d.Ring))
	case d.Open > 0:
		return waitingError(fmt.Sprintf("for %d ended epochs of ring %s to be closed", d.Open, d.Ring))
	case l.cfg.Announced() < st.Revision():
		return waitingError(fmt.Sprintf("for appends that began before revision %d", st.Revision()))
	}
	return nil
}

// propose submits a change to the control state, and returns an error if the change is refused.
func propose(ctx context.Context, p Propose, st *state.State, cmd *clusterpb.Command) error {
	cmd.Actor = "node"
	resp, err := p(ctx, cmd)
	if err != nil {
		return err
	}
	if r := resp.GetRefusal(); r != nil {
		return fmt.Errorf("refused at revision %d: %s", st.Revision(), r.GetMessage())
	}
	return nil
}
