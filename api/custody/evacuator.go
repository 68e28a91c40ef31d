package custody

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
	"github.com/muster-metrics/muster/tsdb/adopted"
)

// Bucket is the object storage that blocks are uploaded to.
type Bucket interface {
	// Ship uploads the blocks that are missing in the bucket, and verifies them.
	Ship(ctx context.Context) error
	// Safe reports whether a complete copy of the block was found in the bucket.
	Safe(key tsdb.Key, block ulid.ULID) bool
}

// EvacuatorConfig configures an Evacuator. Bucket, Every, Now and Log are optional.
type EvacuatorConfig struct {
	Node    string
	Store   [16]byte
	State   func() *state.State
	Propose Propose
	// Announced is the newest revision for which no write by an older state is in flight on
	// this node.
	Announced func() uint64
	// Current reports whether a leader has confirmed the state since this node started.
	Current func() bool
	Data    *tsdb.DB // the node's own storage
	Adopted *adopted.Stores
	// Bucket is nil if blocks are not uploaded.
	Bucket Bucket
	// Every is how often the node checks whether it is being removed. Default 1s.
	Every time.Duration
	Now   func() time.Time
	Log   *slog.Logger
}

// Evacuator cuts the heads and ships the blocks of this node when it is being removed and holds no
// slots any more. Then the leader lets other nodes backfill its epochs.
type Evacuator struct {
	cfg EvacuatorConfig
	log *slog.Logger

	cutTenants map[tsdb.Key]bool // whose heads were cut since cutVersion
	cutVersion uint64            // version of the member when the removal began

	mu      sync.Mutex
	emptied bool
	text    string // what is being done, and how far it is
	stage   string // of the current attempt
	failure failure
}

// failure is why a stage does not succeed. It stays visible while the next attempt repeats the
// stages before it.
type failure struct {
	stage string
	err   string // "": none
	since time.Time
}

// NewEvacuator makes an Evacuator. Call Run to start it. A nil logger works.
func NewEvacuator(cfg EvacuatorConfig) *Evacuator {
	cfg.Every = cmp.Or(cfg.Every, time.Second)
	cfg.Log = cmp.Or(cfg.Log, slog.New(slog.DiscardHandler))
	if cfg.Now == nil {
		cfg.Now = time.Now
	}
	return &Evacuator{cfg: cfg, log: cfg.Log, cutTenants: map[tsdb.Key]bool{}}
}

// Run empties the store if the node is being removed, until ctx ends.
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

// Progress reports whether this node's store is empty, and what is being done: the current
// stage, or the stage that fails and since when. The text is empty on a node that stays.
func (l *Evacuator) Progress() (emptied bool, text string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if f := l.failure; f.err != "" {
		return l.emptied, fmt.Sprintf("%s: %s (failing since %s)", f.stage, f.err, f.since.UTC().Format(time.RFC3339))
	}
	return l.emptied, l.text
}

// setProgress records the current stage. That the next stage is reached ends the failure of
// the one before.
func (l *Evacuator) setProgress(stage, format string, args ...any) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.stage == l.failure.stage && stage != l.stage {
		l.failure = failure{}
	}
	l.stage, l.text = stage, stage+": "+fmt.Sprintf(format, args...)
}

// setFailure records why the current stage failed. Only new errors are logged.
func (l *Evacuator) setFailure(err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.failure.err != err.Error() {
		l.log.Warn("removal of this node is stuck; it tries again", "stage", l.stage, "err", err)
	}
	if l.failure.err == "" || l.failure.stage != l.stage {
		l.failure = failure{stage: l.stage, since: l.cfg.Now()}
	}
	l.failure.err = err.Error()
}

// setStatus replaces the progress, and ends any failure.
func (l *Evacuator) setStatus(emptied bool, text string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.emptied, l.text, l.failure = emptied, text, failure{}
}

// waitingError says what the removal waits for. It is no failure.
type waitingError string

func (w waitingError) Error() string { return string(w) }

// step makes one attempt to empty the store, if the node is being removed.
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
	var out *state.DismissedError
	switch {
	case err == nil:
		l.showResult(l.cfg.State(), own)
	case ctx.Err() != nil:
	case errors.As(err, &out): // the node was removed, which it reports elsewhere
	case errors.As(err, &wait):
		l.setStatus(false, "waiting "+string(wait))
	default:
		l.setFailure(err)
	}
}

// reset forgets all progress because this node stays.
func (l *Evacuator) reset() {
	clear(l.cutTenants)
	l.cutVersion = 0
	l.setStatus(false, "")
}

// showResult reports the emptied store once the state records it.
func (l *Evacuator) showResult(st *state.State, own *clusterpb.Store) {
	now := st.Store(ring.Store(own.GetNumber()))
	if now.GetEmptied() == 0 {
		return // the command has not reached this node yet
	}
	var kept string
	if now.GetInBucket() {
		kept = ", all blocks are in the bucket"
	}
	l.setStatus(true, fmt.Sprintf("emptied at revision %d%s", now.GetEmptied(), kept))
}

// emptyStore goes through all stages. Each skips what was done already, so that the next
// attempt, or the next process after a crash, continues; see doc.go.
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
		return waitingError("for the backfill of the blocks that it keeps for " + kept[0].GetNode())
	}
	if bucketIsEnough := shipped && st.Member(l.cfg.Node).GetDeparture().GetBucketIsEnough(); !bucketIsEnough && !st.Supports(state.Backfill) {
		return waitingError(fmt.Sprintf("for cluster version %d", state.Backfill))
	}
	l.setProgress("telling the leader", "store %d is empty", own.GetNumber())
	return propose(ctx, l.cfg.Propose, l.cfg.State(), &clusterpb.Command{Change: &clusterpb.Command_EmptyStore{
		EmptyStore: &clusterpb.EmptyStore{Store: own.GetNumber(), InBucket: shipped},
	}})
}

// checkDrained returns an error while samples could still arrive: while the node holds slots,
// may write by a former slot table, or has such a write in flight.
func (l *Evacuator) checkDrained(st *state.State, own ring.Store) error {
	switch d := st.StoreUse(own); {
	case !l.cfg.Current():
		return waitingError("for a leader to confirm the state after the start")
	case d.Slots > 0:
		return waitingError(fmt.Sprintf("for %d slots of ring %s to move away", d.Slots, d.Ring))
	case d.Open > 0:
		return waitingError(fmt.Sprintf("for %d ended epochs of ring %s to be closed", d.Open, d.Ring))
	case l.cfg.Announced() < st.Revision():
		return waitingError(fmt.Sprintf("for appends that began before revision %d", st.Revision()))
	}
	return nil
}

// propose makes a change of the control state. A refusal is an error.
func propose(ctx context.Context, p Propose, st *state.State, cmd *clusterpb.Command) error {
	cmd.Actor = "node"
	answer, err := p(ctx, cmd)
	if err != nil {
		return err
	}
	if r := answer.GetRefusal(); r != nil {
		return fmt.Errorf("refused at revision %d: %s", st.Revision(), r.GetMessage())
	}
	return nil
}
