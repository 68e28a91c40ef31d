package holdings

import (
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/fanout"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cluster/state/statetest"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/tsdb"
)

func newFile(t *testing.T) string { return filepath.Join(t.TempDir(), "holdings.json") }

func start(path string, lastUploadMs, nowMs int64) *Record {
	r := Open(path, time.UnixMilli(lastUploadMs), slog.New(slog.DiscardHandler))
	r.Start(time.UnixMilli(nowMs), nil)
	return r
}

// startUntagged starts a node which has learned that members created IDs without tags during all of a test's times.
func startUntagged(path string, lastUploadMs, nowMs int64) *Record {
	r := start(path, lastUploadMs, nowMs)
	r.uploaders.noteUntagged(1000, nil)
	return r
}

func block(firstMs, lastMs int64) *catalogue.Block {
	return &catalogue.Block{Owner: 1, FirstMs: firstMs, LastMs: lastMs}
}

func (r *Record) list(atMs int64, blocks ...catalogue.Block) {
	r.update(func(f *facts) { f.forgetEmptyOutages(catalogue.New(catalogue.Header{ListedMs: atMs}, blocks)) })
}

func TestOnlyAnOutageWithBlocksOutlastsAListing(t *testing.T) {
	r := startUntagged(newFile(t), 100, 200)
	r.list(110, *block(90, 90)) // the catalogue from the backup
	r.list(210, *block(90, 90), *block(150, 150))
	require.True(t, r.Missed(block(150, 150)))
	require.False(t, r.Missed(block(90, 90)))
	require.False(t, r.Missed(block(200, 200)))

	r = startUntagged(r.path, 300, 400)
	r.list(410, *block(90, 250), *block(290, 290))
	require.True(t, r.Missed(block(90, 250)), "compacted across the restore")
	require.False(t, r.Missed(block(290, 450)), "compacted across the restart")
}

func TestAnOutageNeedsEveryMember(t *testing.T) {
	r := startUntagged(newFile(t), 0, 500) // a new member
	for _, other := range []*Record{start(newFile(t), 100, 300), start(newFile(t), 200, 400)} {
		r.update(func(f *facts) { f.merge(*other.facts.Load()) })
	}
	for created, want := range map[int64]bool{50: false, 150: false, 250: true, 350: false, 450: false} {
		require.Equal(t, want, r.Missed(block(created, created)), created)
	}
}

func TestADamagedRecordHidesNoBlock(t *testing.T) {
	path := newFile(t)
	require.NoError(t, os.WriteFile(path, []byte("{"), 0o600))
	require.True(t, startUntagged(path, 100, 200).Missed(block(50, 50)))
}

func TestEarlyExpiriesSurviveARestartAndReachOtherMembers(t *testing.T) {
	c := statetest.New(t, time.Now, nil)
	early := tsdb.Key{Tenant: "a", Incarnation: c.PutTenant("a")}
	timely := tsdb.Key{Tenant: "b", Incarnation: c.PutTenant("b")}
	now := time.Now().UnixMilli()
	r := start(newFile(t), 0, now+20*state.Day)
	r.NoteExpired(map[tsdb.Key]int64{early: now, timely: now - 16*state.Day})

	r = start(r.path, 0, now)
	r.NoteExpired(map[tsdb.Key]int64{early: now - 16*state.Day})
	sent, err := NewExchange(Config{Record: r, Members: fanout.New(fanout.Config{}), State: c.State}).report(t.Context(), now)
	require.NoError(t, err)
	require.Len(t, sent.Expired, 1)
	other := start(newFile(t), 0, now)
	other.update(func(f *facts) { f.merge(sent) })
	require.Equal(t, now, other.ExpiredBefore(early))
}
