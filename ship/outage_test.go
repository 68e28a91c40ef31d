package ship_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"

	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/ship"
	"github.com/muster-metrics/muster/ship/bucket"
	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/ship/shiptest"
	"github.com/muster-metrics/muster/tsdb"
)

func failure(b *ship.MonitoredBucket) error {
	_, err := b.Failing()
	return err
}

func TestAnEndpointThatStoresNothingIsNotHealthy(t *testing.T) {
	for name, answer := range map[string]http.HandlerFunc{
		"404 for everything": http.NotFound,
		"200 for everything": func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Last-Modified", time.Now().UTC().Format(http.TimeFormat))
			w.Header().Set("ETag", `"1"`)
			fmt.Fprint(w, "It works!")
		},
	} {
		t.Run(name, func(t *testing.T) {
			server := httptest.NewServer(answer)
			defer server.Close()
			bkt, err := bucket.Open(fmt.Appendf(nil, "type: S3\nconfig: {bucket: metrics, region: r, endpoint: %q, access_key: a, secret_key: b, insecure: true}", server.Listener.Addr()), nil, nil)
			require.NoError(t, err)
			b := ship.Monitor(bkt, "muster/probe/n1")
			require.Error(t, b.Probe(t.Context()))
			_, _ = b.Exists(t.Context(), "x")
			require.Error(t, failure(b))
		})
	}
}

func TestAnIdleBucketIsTestedAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var down atomic.Bool
		b := ship.Monitor(&shiptest.RecordingBucket{Bucket: objstore.NewInMemBucket(), Refuse: func(op, _ string) error {
			if op == "upload" && down.Load() {
				return errors.New("quota exceeded")
			}
			return nil
		}}, "muster/probe/n1")
		go b.Run(t.Context(), func(error) {})
		synctest.Wait()
		require.NoError(t, failure(b))
		down.Store(true)
		time.Sleep(2 * ship.ProbeEvery)
		_, _ = b.Exists(t.Context(), "x")
		require.ErrorContains(t, failure(b), "quota exceeded", "a successful read does not end the failure")
		down.Store(false)
		time.Sleep(ship.ProbeEvery)
		require.NoError(t, failure(b))
	})
}

// A call to a hung file server does not return even when its context is canceled.
func TestATestWriteThatNeverReturnsIsAFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		release := make(chan struct{})
		defer close(release)
		b := ship.Monitor(&shiptest.RecordingBucket{Bucket: objstore.NewInMemBucket(), Refuse: func(string, string) error { <-release; return nil }}, "muster/probe/n1")
		go b.Run(t.Context(), func(error) {})
		time.Sleep(ship.ProbeEvery)
		require.Error(t, failure(b))
	})
}

// All nodes write their bucket health check objects under the same prefix, and must not disturb
// each other.
func TestTestWritesOfSeveralNodesDoNotDisturbEachOther(t *testing.T) {
	bucket := shiptest.NewBed(t).Bucket.Bucket
	var nodes sync.WaitGroup
	for i := range 4 {
		nodes.Go(func() {
			b := ship.Monitor(bucket, fmt.Sprint("muster/probe/n", i))
			for range 50 {
				if err := b.Probe(t.Context()); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	nodes.Wait()
}

func TestAnOutageCostsFewLogLinesAndNoConfirmations(t *testing.T) {
	testkit.Long(t)
	for name, refused := range map[string]func(object string) bool{
		"all objects": func(string) bool { return true },
		"only blocks": func(object string) bool { return !strings.HasPrefix(object, "muster/") },
	} {
		t.Run(name, func(t *testing.T) {
			b := shiptest.NewBed(t, "a", "b", "c")
			for _, src := range b.Sources {
				for i := range int64(3) {
					shiptest.WriteBlock(t, src.Dir, 2*i*shiptest.Hour, 1)
				}
			}
			synctest.Test(t, func(t *testing.T) {
				var over atomic.Bool
				bucket := ship.Monitor(&shiptest.RecordingBucket{Bucket: objstore.NewInMemBucket(), Refuse: func(op, object string) error {
					if op == "upload" && refused(object) && !over.Load() {
						return errors.New(strings.Repeat("denied ", 200))
					}
					return nil
				}}, "muster/probe/n1")
				var log bytes.Buffer
				var confirmations atomic.Int64
				s := ship.New(ship.Config{
					Bucket: bucket, Monitor: bucket, Ledger: b.Ledger, Sources: func() []layout.Source { return b.Sources }, Log: slog.New(slog.NewTextHandler(&log, nil)),
					Confirm: func(context.Context, layout.Source) error { confirmations.Add(1); return nil },
				})
				ctx, stop := context.WithTimeout(t.Context(), 10*time.Minute+time.Second)
				defer stop()
				require.NoError(t, s.Run(ctx))
				require.Equal(t, 1, strings.Count(log.String(), "not shipped"), "lines of 21 scans")
				require.Less(t, log.Len(), 2000)
				require.LessOrEqual(t, confirmations.Load(), int64(len(b.Sources)), "each confirmation writes to the Raft log")
				_ = bucket.Probe(t.Context())
				require.ErrorContains(t, failure(bucket), "denied")

				over.Store(true)
				time.Sleep(time.Hour)
				before := confirmations.Load()
				n, err := s.Sync(t.Context())
				require.NoError(t, err)
				require.Equal(t, 9, n)
				require.Equal(t, before+3, confirmations.Load(), "an old confirmation does not count")
				require.NoError(t, failure(bucket))
			})
		})
	}
}

func TestANewBlockNeedsANewConfirmation(t *testing.T) {
	b := shiptest.NewBed(t, "a")
	shiptest.WriteBlock(t, b.Sources[0].Dir, 0, 1)
	b.Sync(t)
	b.Shipper.Config().Confirm = func(context.Context, layout.Source) error { return errors.New("the tenant was deleted") }
	id := shiptest.WriteBlock(t, b.Sources[0].Dir, 2*shiptest.Hour, 1)
	_, err := b.Shipper.Sync(t.Context())
	require.Error(t, err)
	require.False(t, b.IsShipped(0, id))
	require.Len(t, shiptest.BlocksOf(t, b.Root), 1)
}

func TestABlockThatIsArchivedDuringItsUploadIsShipped(t *testing.T) {
	testkit.Long(t)
	for _, at := range []string{"check", "upload"} {
		t.Run(at, func(t *testing.T) {
			b := shiptest.NewBed(t, "a")
			dir := b.Sources[0].Dir
			ids := []ulid.ULID{shiptest.WriteBlock(t, dir, 0, 100), shiptest.WriteBlock(t, dir, 2*shiptest.Hour, 1)}
			require.NoError(t, os.Mkdir(filepath.Join(dir, tsdb.ArchiveName), 0o700))
			archive := sync.OnceValue(func() (err error) {
				for i, id := range ids {
					name := fmt.Sprintf("%s.%d.%d", id, int64(2*i)*shiptest.Hour, int64(2*i+2)*shiptest.Hour)
					err = errors.Join(err, os.Rename(filepath.Join(dir, id.String()), filepath.Join(dir, tsdb.ArchiveName, name)))
				}
				return err
			})
			b.Bucket.Refuse = func(op, _ string) error {
				if op == at {
					return archive()
				}
				return nil
			}
			b.Shipper.Config().Check = func(context.Context, layout.Source, ulid.ULID) error { return b.Bucket.Refuse("check", "") }
			require.Equal(t, 2, b.Sync(t))
			require.Equal(t, 101*shiptest.Samples, shiptest.SamplesIn(t, b.Root))
			require.True(t, b.IsShipped(0, ids[0]) && b.IsShipped(0, ids[1]))
		})
	}
}

// net/http reads the proxy variables once, so the client runs in a process of its own. Only the
// proxy is dialled: requests for a loopback address would bypass it.
func TestErrorsNameTheProxyWithoutItsPassword(t *testing.T) {
	const child = "MUSTER_SHIP_BEHIND_PROXY"
	if os.Getenv(child) != "" {
		bkt, err := bucket.Open([]byte("type: S3\nconfig: {bucket: metrics, region: r, endpoint: s3.metrics.test, access_key: a, secret_key: b, insecure: true}"), nil, nil)
		require.NoError(t, err)
		b := ship.Monitor(bkt, "muster/probe/n1")
		fmt.Printf("probe: %v\nstatus: %v\n", b.Probe(t.Context()), failure(b))
		return
	}
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Connection", "close")
		w.WriteHeader(http.StatusForbidden)
	}))
	defer proxy.Close()
	address := proxy.Listener.Addr().String()
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
	cmd.Env = []string{child + "=1", "HTTP_PROXY=http://alice:hunter2@" + address}
	out, err := cmd.CombinedOutput()
	require.NoError(t, err, "%s", out)
	require.Regexp(t, `probe: .*proxy `+address+`.*\nstatus: .*proxy `+address, string(out))
	require.NotRegexp(t, "alice|hunter2", string(out))
}

func TestErrorsOfTheBucketAreLoggedWithoutAStackTrace(t *testing.T) {
	file := filepath.Join(t.TempDir(), "file")
	require.NoError(t, os.WriteFile(file, nil, 0o600))
	err := ship.Monitor(folderAt(t, file), "probe").Iter(t.Context(), "x/", func(string) error { return nil })
	require.Error(t, err)
	require.NotContains(t, fmt.Sprintf("%+v", err), ".go:")
}
