package remote_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/muster-metrics/muster/cmd/muster/cli/remote"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
	"github.com/muster-metrics/muster/scripts/testkit/querytest"
)

const minuteMs, hourMs = 60_000, 60 * 60_000

// tenant has two metrics of five series, with a sample in each minute of three hours.
type tenant struct {
	*querytest.Node
	mint, maxt int64
	want       []string
}

func newTenant(t *testing.T) *tenant {
	n := &tenant{Node: querytest.New(t), maxt: querytest.Now().UnixMilli()}
	n.mint = n.maxt - 3*hourMs
	for _, name := range []string{"m", "ü"} {
		for i := range 5 {
			s := apitest.Series{Labels: labels.FromStrings("__name__", name, "i", fmt.Sprint(i))}
			for at := n.mint; at <= n.maxt; at += minuteMs {
				s.Samples = append(s.Samples, apitest.Sample{T: at, V: 1})
				n.want = append(n.want, fmt.Sprint(s.Labels, at))
			}
			n.Write(s)
		}
	}
	return n
}

func (n *tenant) read(t *testing.T, r *remote.Reader) (got []string, _ error) {
	spool, err := remote.NewSpool(t.TempDir())
	require.NoError(t, err)
	defer spool.Close()
	if err := r.Read(t.Context(), spool, n.mint, n.maxt); err != nil {
		return nil, err
	}
	all := storage.NewSeriesSetFromChunkSeriesSet(remote.Merge(spool.Series(0)))
	for all.Next() {
		for it := all.At().Iterator(nil); it.Next() != chunkenc.ValNone; {
			got = append(got, fmt.Sprint(all.At().Labels(), it.AtT()))
		}
	}
	return got, all.Err()
}

func (n *tenant) stamp(t *testing.T) remote.Stamp {
	stamp, err := n.Client().Stamp(t.Context(), n.mint, n.maxt)
	require.NoError(t, err)
	require.NotEmpty(t, stamp.Digest)
	return stamp
}

func (n *tenant) limitSamples(samples int64) {
	settings := proto.CloneOf(n.State().Settings())
	settings.QuerySamples = &samples
	n.Apply(&clusterpb.PutSettings{Settings: settings})
}

func TestAReadAboveTheQueryLimitIsSplitAndHasEverySampleOnce(t *testing.T) {
	for _, limit := range []int64{1000, 200, 20} {
		n := newTenant(t)
		n.limitSamples(limit)
		stamp := n.stamp(t)
		r := n.Client().NewReader(nil)
		r.Stamp = &stamp
		got, err := n.read(t, r)
		require.NoError(t, err)
		require.Equal(t, n.want, got)
		require.Greater(t, n.Reads, len(n.want)/int(limit))
		require.NotEmpty(t, stamp.Digest, "each response confirms the stamp")
	}
}

func TestACutOffOrCorruptResponseIsRepeated(t *testing.T) {
	for name, damage := range map[string]func([]byte) []byte{
		"cut off": func(b []byte) []byte { return b[:len(b)-1] },
		"corrupt": func(b []byte) []byte { return append(b[:len(b)-1], ^b[len(b)-1]) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n := newTenant(t)
			n.Intercept = func(w http.ResponseWriter, r *http.Request, next http.Handler) {
				n.Intercept = nil
				whole := httptest.NewRecorder()
				next.ServeHTTP(whole, r)
				w.Header().Set("Muster-Complete", "true")
				_, _ = w.Write(damage(whole.Body.Bytes()))
			}
			got, err := n.read(t, n.Client().NewReader(nil))
			require.NoError(t, err)
			require.Equal(t, n.want, got)
			require.Equal(t, 2, n.Reads)
		})
	}
}

func TestAResponseThatIsNotMarkedCompleteFailsOrIsSkipped(t *testing.T) {
	n := newTenant(t)
	n.Intercept = func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		whole := httptest.NewRecorder()
		next.ServeHTTP(whole, r)
		_, _ = w.Write(whole.Body.Bytes())
	}
	r := n.Client().NewReader(nil)
	_, err := n.read(t, r)
	require.ErrorAs(t, err, new(*remote.IncompleteError))

	var skippedMs int64
	r.Skip = func(e *remote.IncompleteError) { skippedMs += e.EndMs - e.StartMs + 1 }
	got, err := n.read(t, r)
	require.NoError(t, err)
	require.Equal(t, n.want, got)
	require.Equal(t, n.maxt-n.mint+1, skippedMs)
}

func TestAStampChangesWithEverythingThatCanAddASample(t *testing.T) {
	n := newTenant(t)
	late := func(at int64) {
		n.Write(apitest.Series{Labels: labels.FromStrings("__name__", "late"), Samples: []apitest.Sample{{T: at}}})
	}
	before := n.stamp(t)
	late(n.mint - hourMs)
	n.Delete("i", "0", 0, n.mint-1)
	require.Equal(t, before.Digest, n.stamp(t).Digest, "changes of other times")

	var undo func()
	for _, change := range []func(){
		func() { undo = n.Delete("i", "1", n.maxt, n.maxt) },
		func() { undo() },
		func() { late(n.mint) },
		func() { n.limitSamples(1e6) },
	} {
		change()
		after := n.stamp(t)
		require.NotEqual(t, before.Digest, after.Digest)
		before = after
	}
}

// The stamp is the same before and after the read, which nevertheless lacks samples.
func TestAReadDuringAnUndoneDeletionDoesNotConfirmTheStamp(t *testing.T) {
	n := newTenant(t)
	stamp := n.stamp(t)
	undo := n.Delete("i", "1", n.mint, n.maxt)
	r := n.Client().NewReader(nil)
	r.Stamp = &stamp
	got, err := n.read(t, r)
	undo()
	require.NoError(t, err)
	require.Less(t, len(got), len(n.want))
	require.Empty(t, stamp.Digest)
}

func TestOnlyDeletionsThatHideSelectedSamplesArePending(t *testing.T) {
	n := newTenant(t)
	n.Delete("i", "no such series", n.mint, n.maxt)
	n.Delete("i", "2", 0, n.mint-hourMs)
	pending := func(mint int64, ms ...*labels.Matcher) int {
		found, err := n.Client().PendingDeletions(t.Context(), [][]*labels.Matcher{ms}, mint, n.maxt)
		require.NoError(t, err)
		return len(found)
	}
	require.Zero(t, pending(0))
	undo := n.Delete("i", "1", n.mint, n.mint+hourMs)
	require.Equal(t, 1, pending(0))
	require.Zero(t, pending(n.mint+2*hourMs))
	require.Zero(t, pending(0, labels.MustNewMatcher(labels.MatchEqual, "i", "3")))
	require.Zero(t, pending(0, labels.MustNewMatcher(labels.MatchRegexp, "__name__", "x.*")))
	require.Equal(t, 1, pending(0, labels.MustNewMatcher(labels.MatchRegexp, "i", "x.*")), "a tenant cannot search the deleted values")
	undo()
	require.Zero(t, pending(0))
}
