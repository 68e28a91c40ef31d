package ingest

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/relabel"
	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ingest/replica"
	"github.com/muster-metrics/muster/ingest/view"
	"github.com/muster-metrics/muster/ingest/wire"
	"github.com/muster-metrics/muster/ingest/writetest"
	"github.com/muster-metrics/muster/proto/splitmeta"
	"github.com/muster-metrics/muster/scripts/testkit"
)

func TestMetadataAloneNeedsAQuorum(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newBed(t, 3, nil)
		b.show(1, writetest.Table(t, 4, 3, 3, 2, 1))
		req := &prompb.WriteRequest{Metadata: []prompb.MetricMetadata{
			{Type: prompb.MetricMetadata_GAUGE, MetricFamilyName: "up", Help: "It runs."}, {Type: prompb.MetricMetadata_INFO, MetricFamilyName: "build"},
		}}
		for _, nd := range b.nodes[1:] {
			nd.storage.set(func(s *promStorage) { s.sideData.fail = errors.New("no room") })
		}
		if text := b.nodes[0].mustPost(req, http.StatusServiceUnavailable); !strings.Contains(text, "metadata of 2 metric families") {
			t.Fatalf("it says %q", text)
		}
		for _, nd := range b.nodes[1:] {
			nd.storage.set(func(s *promStorage) { s.sideData.fail = nil })
		}
		b.nodes[0].mustPost(req, http.StatusNoContent) // the failed first attempt did not leave the metadata in the cache
		holders := 0
		for _, nd := range b.nodes {
			if len(nd.storage.families()) == 2 {
				holders++
			}
		}
		if holders < 2 {
			t.Fatalf("%d nodes know the families", holders)
		}
	})
}

func TestMetadataIsStoredAgainAfterAWhile(t *testing.T) {
	told := newMetadataCache()
	m := wire.Metadata{Type: 1, Family: []byte("a"), Help: []byte("b")}
	t0 := time.Unix(1_790_000_000, 0)
	of := view.Tenant{Incarnation: 1, Routed: 1}
	say := func(id string, of view.Tenant, at time.Time, m wire.Metadata) bool {
		return told.claims(id, of, at).claim(m)
	}
	other := m
	other.Help = []byte("c")
	routed := of
	routed.Routed = 9
	for i, c := range []struct {
		id   string
		of   view.Tenant
		at   time.Time
		m    wire.Metadata
		want bool
	}{
		{"t", of, t0, m, true},
		{"t", of, t0, m, false},
		{"t", of, t0, other, true},
		{"u", of, t0, m, true},
		{"t", routed, t0, m, true},
		{"t", of, t0.Add(metadataCacheTime), m, true},
		{"t", of, t0.Add(metadataCacheTime), m, false},
	} {
		if got := say(c.id, c.of, c.at, c.m); got != c.want {
			t.Errorf("%d: wanted is %v", i, got)
		}
	}
	l := told.claims("t", of, t0.Add(time.Hour))
	if !l.claim(m) || l.claim(m) {
		t.Error("not known, and then known")
	}
	l.release()
	if !say("t", of, t0.Add(time.Hour), m) {
		t.Error("known, though it was not stored")
	}
}

// hungMetadata stores samples at once, and metadata never.
type hungMetadata struct{ replica.Storage }

func (hungMetadata) AppendMetadata(ctx context.Context, _ string, _ uint64, _ []replica.Metadata) error {
	<-ctx.Done()
	return ctx.Err()
}

func TestTheRecordsOfWrittenMetricsDelayNoSamples(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newBed(t, 3, func(cfg *Config) { cfg.QuorumTimeout = 0 })
		table := writetest.Table(t, 4, 3, 3, 2, 1)
		for _, n := range b.nodes {
			n.stored.Storage = hungMetadata{n.storage}
			v := b.view(n, 1, table, nil)
			v.SplitLabel = "team"
			v.SharedSender = func(context.Context, string) (string, bool) { return "token", true }
			n.ing.SetView(v)
		}
		var took []time.Duration
		for range 3 {
			time.Sleep(time.Second)
			began := time.Now()
			b.nodes[0].mustPost(&prompb.WriteRequest{Timeseries: []prompb.TimeSeries{{
				Labels:  []prompb.Label{{Name: "__name__", Value: "up"}},
				Samples: []prompb.Sample{{Timestamp: now(), Value: 1}},
			}}}, http.StatusNoContent)
			took = append(took, time.Since(began))
		}
		for _, d := range took {
			require.Less(t, d, time.Second, "%v", took)
		}
		require.Less(t, took[1]+took[2], recordWait, "only the first request waits")
	})
}

func shareSender(v *view.View) {
	v.SharedSender = func(context.Context, string) (string, bool) { return "token", true }
}

// writtenMetrics returns the metric names in the node's splitmeta.Written records.
func (n *node) writtenMetrics() (names []string) {
	for m := range n.storage.families() {
		if kind, _, name := splitmeta.Parse(m.Family); kind == splitmeta.Written {
			names = append(names, name)
		}
	}
	return names
}

func TestAFailedRecordIsStoredWithLaterSamples(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		n := split(t, map[string]view.Tenant{tenantID: {}}, shareSender)
		postAfter := func(d time.Duration) {
			time.Sleep(d)
			n.mustPost(request(sampleAt(now(), "__name__", "up")), http.StatusNoContent)
			time.Sleep(time.Second)
		}
		n.storage.set(func(s *promStorage) { s.sideData.fail = errors.New("no room") })
		postAfter(0)
		n.storage.set(func(s *promStorage) { s.sideData.fail = nil })
		postAfter(0)
		require.Empty(t, n.writtenMetrics(), "the tenant is paused")
		postAfter(recordRetry)
		require.Equal(t, []string{"up"}, n.writtenMetrics())
	})
}

func TestHungWritesOfRecordsAreBounded(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		var w recordWrites
		release := make(chan struct{})
		hang := func() bool {
			<-release
			return true
		}
		for range maxRecordBytes / recordWriteBytes {
			require.NotNil(t, w.start("a", 0, hang))
		}
		require.Nil(t, w.start("b", 0, hang))
		close(release)
		w.close()
		require.Zero(t, w.bytes)
		require.Nil(t, w.start("b", 0, hang))
	})
}

func TestRefusedAndDroppedSeriesLeaveNoRecord(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		drop := &relabel.Config{Action: relabel.Drop, SourceLabels: model.LabelNames{"__name__"}, Regex: relabel.MustNewRegexp("dropped")}
		n := split(t, map[string]view.Tenant{tenantID: {}, "a": {Relabel: []*relabel.Config{drop}}}, nil)
		at := now()
		n.mustPost(request(sampleAt(at, "__name__", "conflict", "team", "a")), http.StatusNoContent)
		v := *n.ing.fence.Latest()
		v.Revision++
		shareSender(&v)
		n.ing.SetView(&v)
		time.Sleep(time.Minute)
		conflict := sampleAt(at, "__name__", "conflict", "team", "a")
		conflict.Samples[0].Value++
		n.mustPost(request(
			sampleAt(at, "__name__", "dropped", "team", "a"), sampleAt(at-2*time.Hour.Milliseconds(), "__name__", "old", "team", "a"),
			conflict, sampleAt(at, "__name__", "up", "team", "a"),
		), http.StatusBadRequest)
		require.Equal(t, []string{"up"}, n.writtenMetrics())
	})
}
