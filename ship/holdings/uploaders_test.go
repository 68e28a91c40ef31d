package holdings

import (
	"encoding/json"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/tsdb/exported"
)

func (r *Record) upload(nowMs int64) ulid.ULID {
	return catalogue.WithForm(r.NewID(time.UnixMilli(nowMs)), exported.Plain)
}

func untagged(ms uint64) ulid.ULID { return ulid.MustNew(ms, nil) }

// compacted returns the entry of a block of which only the sources are known.
func compacted(t *testing.T, sources ...ulid.ULID) *catalogue.Block {
	text, err := json.Marshal(map[string]any{"ulid": untagged(1), "compaction": map[string]any{"sources": sources}})
	require.NoError(t, err)
	m, err := catalogue.ParseMeta(text, untagged(1), catalogue.Labels{})
	require.NoError(t, err)
	return &m.Block
}

func TestACopyAndItsOriginalMissExactlyEachOthersUploads(t *testing.T) {
	original := start(newFile(t), 50, 100)
	shared := original.upload(200)
	path := newFile(t)
	require.NoError(t, os.CopyFS(filepath.Dir(path), os.DirFS(filepath.Dir(original.path))))
	both := []*Record{original, start(path, 200, 200)}
	ids := []ulid.ULID{both[0].upload(200), both[1].upload(200)}
	rewrite := catalogue.NewRewriteID(time.UnixMilli(500), exported.Plain)
	for i, running := range both {
		for _, r := range []*Record{running, start(running.path, 200, 300)} {
			later := r.upload(400)
			require.False(t, r.Missed(&catalogue.Block{ID: ids[i]}))
			require.True(t, r.Missed(&catalogue.Block{ID: ids[1-i]}))
			require.False(t, r.Missed(compacted(t, untagged(40), shared, ids[i], later, rewrite)))
			require.True(t, r.Missed(compacted(t, untagged(40), shared, ids[1-i], later, rewrite)))
			require.True(t, r.Missed(compacted(t, shared, untagged(350), later)), "an instance with an older release")
		}
	}
}

func TestUntaggedBlocksFromBeforeAnOlderReleasesTakeOverAreMissed(t *testing.T) {
	for claim, want := range map[*clusterpb.BucketClaim][2]bool{
		{}:                                    {false, false},
		{TakenMs: 2e6}:                        {false, false},
		{TakenMs: 2e6, Replaces: "renewal"}:   {true, false},
		{ResumedMs: 2e6, Replaces: "renewal"}: {true, false},
		{Other: &clusterpb.OtherInstance{}}:   {true, true},
	} {
		r := Open(newFile(t), time.UnixMilli(4e6), slog.New(slog.DiscardHandler))
		r.Start(time.UnixMilli(5e6), claim)
		r = start(r.path, 4e6, 6e6)
		require.Equal(t, want, [2]bool{r.Missed(block(1e6, 1e6)), r.Missed(block(3e6, 3e6))}, "%v", claim)
	}
}

func TestUntaggedBlocksAreHeldUntilTheLastMemberIsUpgraded(t *testing.T) {
	r := start(newFile(t), 50, 100)
	require.True(t, r.Missed(block(150, 150)))
	r.uploaders.merge(start(newFile(t), 200, 300).uploaders.list())
	require.False(t, r.Missed(block(150, 150)))
	require.True(t, r.Missed(block(250, 250)))
}

func TestIDsAreDistinctAndHeldWhateverTheClockDoes(t *testing.T) {
	r := start(filepath.Join(newFile(t), "cannot be saved"), 0, 100)
	ids := map[ulid.ULID]bool{}
	for _, now := range []int64{5000, 4990, 9e9, 5000} {
		for range 300 {
			id := r.upload(now)
			require.InDelta(t, now, id.Time(), maxLeadMs)
			ids[id] = true
		}
	}
	require.Len(t, ids, 1200)
	for id := range ids {
		require.False(t, r.Missed(&catalogue.Block{ID: id}))
	}
}

func TestAForgottenUploaderHidesNoBlock(t *testing.T) {
	r := start(newFile(t), 0, 100)
	var l uploaderList
	for i := range maxUploaders + 1 {
		l.Tagged = append(l.Tagged, catalogue.Uploader{Tag: uint32(i + 1), First: 1, Last: int64(i + 1)})
	}
	r.uploaders.merge(l)
	require.True(t, r.Missed(compacted(t, l.Tagged[0].LastID())))
	require.False(t, r.Missed(compacted(t, l.Tagged[1].LastID())))

	id := r.upload(200)
	require.NoError(t, os.WriteFile(r.uploaders.path, []byte("{"), 0o600))
	require.True(t, start(r.path, 200, 300).Missed(compacted(t, id)))
}
