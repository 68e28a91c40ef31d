package prom

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql/promqltest"
	"github.com/prometheus/prometheus/storage"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
	"github.com/muster-metrics/muster/tsdb"
)

// corpusStorage is the tenant that holds the samples between two `clear` commands of the PromQL corpus.
type corpusStorage struct {
	storage.Storage // nil, because queries go through the API

	cluster       *testCluster
	rnd           *rand.Rand
	key           tsdb.Key
	samples       []corpusSample
	committed     int
	hasHistograms bool

	plain  storage.Storage // see prometheus; nil until it is needed
	copied int             // number of samples in plain
}

type corpusSample struct {
	apitest.Sample
	labels labels.Labels
	start  int64
}

func newCorpusStorage(b *testCluster, rnd *rand.Rand) *corpusStorage {
	key := b.AddTenant(fmt.Sprint("t", rnd.Uint64()))
	b.Apply(&clusterpb.PutTenant{Id: key.Tenant, Spec: &clusterpb.TenantSpec{Query: &clusterpb.QueryOptions{ExperimentalFunctions: new(true)}}})
	return &corpusStorage{cluster: b, rnd: rnd, key: key}
}

func (s *corpusStorage) AppenderV2(context.Context) storage.AppenderV2 {
	return corpusAppender{corpusStorage: s}
}

// Close does nothing: the TSDBs close when the file's test ends.
func (s *corpusStorage) Close() error { return nil }

// prometheus returns one Prometheus TSDB with all samples and their start timestamps.
func (s *corpusStorage) prometheus() storage.Storage {
	t := s.cluster.t
	if s.plain == nil {
		s.plain = promqltest.NewBuiltinTestStorage(t)
	}
	app := s.plain.AppenderV2(t.Context())
	for _, p := range s.samples[s.copied:] {
		_, err := app.Append(0, p.labels, p.start, p.T, p.V, p.H, p.FH, storage.AOptions{})
		require.NoError(t, err)
	}
	require.NoError(t, app.Commit())
	s.copied = len(s.samples)
	return s.plain
}

type corpusAppender struct{ *corpusStorage }

func (a corpusAppender) Append(_ storage.SeriesRef, ls labels.Labels, start, t int64, v float64, h *histogram.Histogram, fh *histogram.FloatHistogram, _ storage.AOptions) (storage.SeriesRef, error) {
	a.samples = append(a.samples, corpusSample{apitest.Sample{T: t, V: v, H: h, FH: fh}, ls.WithoutEmpty(), start})
	a.hasHistograms = a.hasHistograms || h != nil || fh != nil
	return 0, nil
}

func (a corpusAppender) Rollback() error {
	a.samples = a.samples[:a.committed]
	return nil
}

// Commit writes each sample to all members but a random one. It sorts the samples first, because the
// corpus appends them in map order, which the seed does not determine.
func (a corpusAppender) Commit() error {
	added, members := a.samples[a.committed:], a.cluster.members
	slices.SortStableFunc(added, func(x, y corpusSample) int { return cmp.Or(cmp.Compare(x.T, y.T), labels.Compare(x.labels, y.labels)) })
	shares := make([][]apitest.Series, len(members))
	for _, p := range added {
		absent := a.rnd.IntN(len(members))
		for i := range members {
			if i != absent {
				shares[i] = append(shares[i], apitest.Series{Labels: p.labels, Samples: []apitest.Sample{p.Sample}})
			}
		}
	}
	for i, m := range members {
		m.Write(a.key, shares[i]...)
	}
	a.committed = len(a.samples)
	return nil
}
