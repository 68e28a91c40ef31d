package export

import (
	"context"
	"fmt"
	"math"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
	"github.com/muster-metrics/muster/scripts/testkit/querytest"
	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/durable"
)

func TestARepeatAddsABacklogAndLateSeries(t *testing.T) {
	for name, prepare := range map[string]func(*backup){
		"unchanged":                    func(*backup) {},
		"after a restart":              func(b *backup) { b.Restart() },
		"without stamps":               func(b *backup) { b.Intercept = withoutStamps },
		"in a directory of an old CLI": (*backup).asRelease080,
	} {
		t.Run(name, func(t *testing.T) {
			b := newBackup(t)
			b.write("steady", 6, 0, 1)
			b.write("cut_off", 6, 5, 1)
			b.requireComplete()
			b.write("cut_off", 5, 0, 1)
			b.write("edge", 22, 12, 1)
			prepare(b)
			b.requireComplete()
			require.Empty(t, b.warnings)
		})
	}
}

func TestARepeatReadsOnlyTheChangedTimes(t *testing.T) {
	b := newBackup(t)
	b.write("m", 20, 0, 1)
	b.requireComplete()
	before := b.blocks()
	require.Zero(t, b.requireComplete().WrittenBlocks)
	require.Zero(t, b.Reads)
	require.Equal(t, before, b.blocks())

	b.add("m", apitest.Sample{T: b.now})
	require.Equal(t, 1, b.requireComplete().WrittenBlocks)
	require.Equal(t, 1, b.Reads)

	b.Intercept = withoutStamps
	before = b.blocks()
	b.requireComplete()
	require.Len(t, before, b.Reads)
	require.Equal(t, before, b.blocks(), "an unchanged block stays, even if it is read again")
}

func TestHourlyRepeatsLeaveTheFinishedBlocksAlone(t *testing.T) {
	testkit.Long(t)
	b := newBackup(t)
	b.now -= 20 * hour
	for range 20 {
		b.now += hour
		b.write("m", 1, 0, 1)
		b.requireComplete(func(o *Options) {
			o.Notef = func(format string, args ...any) {
				if text := fmt.Sprintf(format, args...); strings.HasPrefix(text, "exported") {
					require.LessOrEqual(t, args[len(args)-1], uint64(6*hour/scrapeMs), text)
				}
			}
		})
	}
	require.LessOrEqual(t, len(b.blocks()), 11)
}

func TestTheTenantsValueWinsAndNoSampleIsRemoved(t *testing.T) {
	b := newBackup(t)
	counts := func(n int64) *histogram.Histogram {
		return &histogram.Histogram{Count: uint64(n), Sum: 1, PositiveSpans: []histogram.Span{{Offset: int32(n), Length: 1}}, PositiveBuckets: []int64{n}}
	}
	b.write("m", 10, 6, 5)
	b.write("only_before", 10, 6, 5)
	b.add("h", apitest.Sample{T: b.now - 8*hour, H: counts(1)})
	b.add("h", apitest.Sample{T: b.now - 8*hour + 1, H: counts(2)})
	b.add("h", apitest.Sample{T: b.now - 8*hour + 2, V: math.Float64frombits(value.StaleNaN)})
	b.requireComplete()

	b.Node = querytest.New(t) // restored, with other samples
	b.write("m", 9, 8, 1)
	b.write("m", 7, 3, 9)
	b.add("h", apitest.Sample{T: b.now - 8*hour - 1, V: 7})
	b.add("h", apitest.Sample{T: b.now - 8*hour + 1, H: counts(3)})
	b.requireComplete()
	b.Intercept = withoutStamps
	require.Zero(t, b.requireComplete().WrittenBlocks)
}

func TestAPendingDeletionWarnsAndItsUndoIsExported(t *testing.T) {
	b := newBackup(t)
	b.write("m", 10, 0, 1)
	b.write("raw", 10, 0, 1)
	undo := b.Delete("__name__", "raw", 0, b.now)
	require.EqualValues(t, len(b.want)/2, b.export().Samples)
	require.Equal(t, 1, strings.Count(b.warnings, "hides selected samples"))
	undo()
	b.requireComplete()
	require.Empty(t, b.warnings)
}

func flipByte(name string, offset func(size int) int) func(dir string) error {
	return func(dir string) error {
		data, err := os.ReadFile(filepath.Join(dir, name))
		if err != nil {
			return err
		}
		data[offset(len(data))] ^= 0x40
		return os.WriteFile(filepath.Join(dir, name), data, 0o600)
	}
}

var damages = map[string]func(dir string) error{
	"removed":            os.RemoveAll,
	"no meta.json":       func(dir string) error { return os.Remove(filepath.Join(dir, "meta.json")) },
	"no chunks":          func(dir string) error { return os.RemoveAll(filepath.Join(dir, "chunks")) },
	"a cut-off file":     func(dir string) error { return os.Truncate(filepath.Join(dir, "chunks", "000001"), 12) },
	"an empty index":     func(dir string) error { return os.Truncate(filepath.Join(dir, "index"), 0) },
	"a bit in a chunk":   flipByte("chunks/000001", func(size int) int { return size - 6 }),
	"a bit in the index": flipByte("index", func(int) int { return 15 }),
	"a shorter range": func(dir string) error {
		block, err := blockdir.Read(dir, blockdir.IDOf(dir))
		if err != nil {
			return err
		}
		block.MaxTime--
		return durable.WriteJSON(filepath.Join(dir, "meta.json"), block.BlockMeta)
	},
	"deleted by Prometheus": func(dir string) error {
		block, err := blockdir.OpenFiles(dir, nil)
		if err != nil {
			return err
		}
		defer block.Close()
		return block.(*promtsdb.Block).Delete(context.Background(), 0, math.MaxInt64, labels.MustNewMatcher(labels.MatchEqual, "__name__", "m"))
	},
}

func TestAMissingOrDamagedBlockIsWrittenAgain(t *testing.T) {
	b := newBackup(t)
	b.write("m", 10, 9, 1)
	b.requireComplete()
	for name, damage := range damages {
		require.NoError(t, damage(b.blocks()[0]), name)
		require.Equal(t, 1, b.requireComplete().WrittenBlocks, name)
		require.Equal(t, name != "removed", strings.Contains(b.warnings, "is damaged"), name)
	}
	aside, _ := filepath.Glob(filepath.Join(b.dir, damagedName, "*"))
	require.Len(t, aside, len(damages)-1)
}

// lostBlock exports one block of two series, and moves it out of the directory. The function puts it back.
func (b *backup) lostBlock() (putBack func()) {
	at := state.RoundDown(b.now-10*hour, widths[0])
	for _, name := range []string{"kept", "gone"} {
		b.add(name, apitest.Sample{T: at + 1})
	}
	b.requireComplete()
	block, away := b.blocks()[0], filepath.Join(b.t.TempDir(), "away")
	require.NoError(b.t, os.Rename(block, away))
	return func() { require.NoError(b.t, os.Rename(away, block)) }
}

func TestALossIsReportedUntilItsSamplesReturn(t *testing.T) {
	for _, remedy := range []string{"undo", "copy", "copy, in a directory of an old CLI"} {
		t.Run(remedy, func(t *testing.T) {
			b := newBackup(t)
			putBack := b.lostBlock()
			undo := b.Delete("__name__", "gone", 0, b.now)
			if strings.Contains(remedy, "old") {
				b.asRelease080()
			}
			for range 2 {
				got := b.export()
				require.Len(t, got.Lost, 1)
				require.Equal(t, []uint64{1, 2, 1}, []uint64{got.Samples, got.Lost[0].Samples, got.Lost[0].Missing})
			}
			if remedy == "undo" {
				undo()
			} else {
				putBack()
			}
			b.requireComplete()
			require.Len(t, b.blocks(), 1)
		})
	}
}

func TestEqualCountsDoNotProveThatALossHasEnded(t *testing.T) {
	b := newBackup(t)
	b.lostBlock()
	b.Delete("__name__", "gone", 0, b.now)
	b.add("twin", apitest.Sample{T: state.RoundDown(b.now-10*hour, widths[0]) + 1})
	got := b.export()
	require.EqualValues(t, 2, got.Samples)
	require.Len(t, got.Lost, 1)
	require.Empty(t, b.export().Lost, "a doubt is reported once")
}

func TestAnExportThatIsInterruptedAtAnyRequestContinues(t *testing.T) {
	b := newBackup(t)
	b.write("m", 8, 4, 1)
	b.requireComplete()
	for requests, interrupted := 0, true; interrupted; requests++ {
		b.add("late", apitest.Sample{T: b.now - 7*hour + int64(requests)})
		ctx, cancel := context.WithCancel(t.Context())
		left := requests
		b.Intercept = func(w http.ResponseWriter, r *http.Request, next http.Handler) {
			next.ServeHTTP(w, r)
			if left--; left < 0 {
				cancel()
			}
		}
		_, err := b.try(ctx)
		cancel()
		if interrupted = err != nil; interrupted {
			require.ErrorIs(t, err, context.Canceled)
		}
		b.Intercept = nil
		b.requireComplete()
	}
}

func TestBlocksEndAtTheMultiplesOfTheirLongestDuration(t *testing.T) {
	limit := func(ms int64) func(*Options) { return func(o *Options) { o.MaxBlockMs = ms } }
	b := newBackup(t)
	b.write("m", 22, 12, 1)
	b.requireComplete(limit(3 * hour))
	b.write("m", 12, 0, 1)
	b.requireComplete() // the directory keeps the limit
	for _, dir := range b.blocks() {
		block, err := blockdir.Read(dir, blockdir.IDOf(dir))
		require.NoError(t, err)
		require.Equal(t, block.MinTime/(3*hour), (block.MaxTime-1)/(3*hour))
	}
	_, err := b.try(t.Context(), limit(hour))
	require.ErrorIs(t, err, ErrLongerBlocks)
	b.requireComplete(limit(state.Day))
}

func TestAComparisonFindsMissingAndOtherSamples(t *testing.T) {
	b, other := newBackup(t), newBackup(t)
	other.now = b.now
	compare := func(o *Options) { o.CompareWith = other.Client() }
	b.write("m", 10, 0, 1)
	other.write("m", 10, 1, 1)
	other.write("further", 10, 0, 1)
	_, err := b.try(t.Context(), compare)
	require.ErrorContains(t, err, "lacks samples: 6 of the 60 in")
	other.write("m", 1, 0, 1)
	b.requireComplete(compare)

	b.write("n", 5, 4, 1)
	other.write("n", 5, 4, 2)
	_, err = b.try(t.Context(), compare)
	require.ErrorContains(t, err, "other values: 6 of the 66 in "+b.dir+`, such as {__name__="n"}`)
}

func TestAComparisonFailsWhileSamplesAreHidden(t *testing.T) {
	b, other := newBackup(t), newBackup(t)
	compare := func(o *Options) { o.CompareWith = other.Client() }
	b.write("m", 10, 9, 1)
	undo := b.Delete("__name__", "m", 0, b.now)
	_, err := b.try(t.Context(), compare)
	require.ErrorIs(t, err, ErrNotExported)
	undo()
	other.write("m", 10, 9, 1)
	b.requireComplete(compare)
}

func TestADirectoryKeepsOnlyAnAddedTenantLabel(t *testing.T) {
	addLabel := func(w http.ResponseWriter, r *http.Request, next http.Handler) { // as release 0.8.0 does for a shared token
		r.URL.RawQuery = strings.ReplaceAll(r.URL.RawQuery, "tenant_label=omit", "tenant_label=add")
		whole := httptest.NewRecorder()
		next.ServeHTTP(whole, r)
		w.Header().Set("Muster-Complete", "true")
		_, _ = w.Write(whole.Body.Bytes())
	}
	for _, c := range []struct {
		own, added bool
		want       string
	}{
		{false, false, `{__name__="m"}`},
		{false, true, `{__name__="m", tenant_id="a"}`},
		{true, false, `{__name__="m", tenant_id="a"}`},
		{true, true, `{__name__="m", exported_tenant_id="a", tenant_id="a"}`},
	} {
		b := newBackup(t)
		ls := labels.FromStrings("__name__", "m")
		if c.own {
			ls = labels.FromStrings("__name__", "m", "tenant_id", "a")
		}
		b.Write(apitest.Series{Labels: ls, Samples: []apitest.Sample{{T: b.now - 5*hour}}})
		if c.added {
			b.Intercept = addLabel
		}
		b.export()
		b.asRelease080()
		b.Intercept = nil
		b.Write(apitest.Series{Labels: ls, Samples: []apitest.Sample{{T: b.now}}})
		b.want = map[string]string{fmt.Sprint(c.want, " ", b.now-5*hour): "0", fmt.Sprint(c.want, " ", b.now): "0"}
		b.requireComplete()
		require.Equal(t, c.added, strings.Contains(b.warnings, "get the tenant label"))
	}
}
