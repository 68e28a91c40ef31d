package ingest

import (
	"errors"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/prompb"

	"github.com/muster-metrics/muster/ingest/view"
	"github.com/muster-metrics/muster/ingest/wire"
	"github.com/muster-metrics/muster/ingest/writetest"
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
