package prom

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"

	"github.com/muster-metrics/muster/cluster/read"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/tsdb"
)

// countingReader is a Read service that counts the bytes it sends. If its older field is set, it
// behaves like an older release and also sends the chunks that the querying node already has.
type countingReader struct {
	*read.Reader
	older bool
	sent  *atomic.Int64
}

func (c countingReader) Select(req *peerpb.SelectRequest, s grpc.ServerStreamingServer[peerpb.SelectResponse]) error {
	if c.older {
		req.Known = nil
	}
	return c.Reader.Select(req, hookedStream{s, func(r *peerpb.SelectResponse) error {
		c.sent.Add(int64(r.SizeVT()))
		return s.Send(r)
	}})
}

// hookedStream replaces a stream's Send method.
type hookedStream struct {
	grpc.ServerStream
	send func(*peerpb.SelectResponse) error
}

func (s hookedStream) Send(r *peerpb.SelectResponse) error { return s.send(r) }

// writeDiffering writes enough series to trigger read-ahead, some of which differ between replicas.
// It returns the text that a query result must contain for each of the differing series.
func (b *testCluster) writeDiffering(key tsdb.Key, series int, dispute float64) (want []string) {
	at := func(i int64, v float64) sample { return sample{ms(time.Minute) + i*1000, v} }
	for i := range series {
		ls := labels.FromStrings("__name__", "m", "i", fmt.Sprint(i))
		r, v := b.replicas(key, ls), float64(i%100) // reuse values, so that different series have identical chunks
		one, second, third := r[i%3], r[(i+1)%3], r[(i+2)%3]
		switch i % 100 {
		case 0: // one replica is missing the series
			second.write(key, ls, at(0, v), at(1, v))
			third.write(key, ls, at(0, v), at(1, v))
		case 1: // one replica is missing the newest sample
			b.write(key, ls, at(0, v))
			second.write(key, ls, at(1, v))
			third.write(key, ls, at(1, v))
		case 2: // one replica has a value that differs from the other replicas' by the dispute argument, which may be 0
			one.write(key, ls, at(0, v), at(1, v+dispute))
			second.write(key, ls, at(0, v), at(1, v))
			third.write(key, ls, at(0, v), at(1, v))
		case 3: // only one replica has a late sample
			b.write(key, ls, at(1, v))
			one.write(key, ls, at(0, v))
		default:
			b.write(key, ls, at(0, v), at(1, v))
			continue
		}
		want = append(want, fmt.Sprintf(`"i":"%d"},"values":[[%d,"%v"],[%d,"%v"]]`, i, at(0, 0).t/1000, v, at(1, 0).t/1000, v))
	}
	return want
}

func TestMembersSendOnlyWhatTheAskingNodeLacks(t *testing.T) {
	testkit.Long(t)
	for nodes, mostPercent := range map[int]int64{3: 10, 5: 70} {
		t.Run(fmt.Sprintf("%d nodes", nodes), func(t *testing.T) {
			t.Parallel()
			testkit.Bubble(t, func(t *testing.T) {
				const series = 8000
				b := newTestCluster(t, nodes, 3)
				differing := b.writeDiffering(b.AddTenant("a"), series, 0)
				for path, form := range map[string]string{"query": instant("m[5m]"), "series": "match[]=m"} {
					answer := func(older bool) (string, int64) {
						var sent atomic.Int64
						for _, m := range b.members {
							m.serve(countingReader{m.reader, older, &sent})
						}
						first := ask(t, b.members[0].api.Tenant("a"), path, form).requireComplete(t)
						for _, m := range b.members[1:] {
							require.Equal(t, first, ask(t, m.api.Tenant("a"), path, form).requireComplete(t), "asked at %s", m.Name)
						}
						return first, sent.Load()
					}
					want, all := answer(true)
					got, few := answer(false)
					require.Equal(t, want, got)
					require.Less(t, 100*few/all, mostPercent, path)
					require.Equal(t, series, strings.Count(got, `"i":`))
					for _, one := range differing {
						require.True(t, path != "query" || strings.Contains(got, one), one)
					}
				}
			})
		})
	}
}

func TestFingerprintsDoNotHideWhichValueMostReplicasHave(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 4, 3)
		differing := b.writeDiffering(b.AddTenant("a"), 2000, 1)
		for _, m := range b.members {
			got := m.query("a", "m[5m]").requireComplete(t)
			for _, one := range differing {
				require.True(t, strings.Contains(got, one), "%s asked at %s", one, m.Name)
			}
		}
	})
}

// The querying node has none of the series, so they arrive in many responses, which are decoded
// into reused buffers.
func TestSeriesThatTakeManyResponsesArriveWhole(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3, 3)
		key, random := b.AddTenant("a"), rand.New(rand.NewPCG(1, 2))
		for i, count := range []int{1, read.BatchBytes, 2, read.BatchBytes / 8, read.BatchBytes / 2, 3} {
			samples := make([]sample, count)
			for k := range samples {
				samples[k] = sample{ms(time.Minute) + int64(k), random.Float64()}
			}
			for _, m := range b.members[1:] {
				m.write(key, labels.FromStrings("__name__", "m", "i", fmt.Sprint(i)), samples...)
			}
		}
		require.Equal(t, b.members[1].query("a", "m[5m]").requireComplete(t), b.members[0].query("a", "m[5m]").requireComplete(t))
	})
}

func TestAMatcherOfAnyNameListsAllLabels(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3, 3)
		key := b.AddTenant("a")
		b.write(key, labels.FromStrings("__name__", "m", "i", "1"), sample{ms(0), 1})
		b.write(key, labels.FromStrings("__name__", "n", "i", "2", "j", "1"), sample{ms(0), 1})
		for selector, want := range map[string]string{
			`{__name__=~".%2B"}`: `["1","2"]`, `{__name__!=""}`: `["1","2"]`, `{__name__!="",j=""}`: `["1"]`,
			`{j=~".%2B"}`: `["2"]`, `{__name__!="m",i!=""}`: `["2"]`, `{__name__!~".%2B",i!=""}`: `[]`,
		} {
			require.JSONEq(t, want, ask(t, b.members[0].api.Tenant("a"), "label/i/values", "match[]="+selector).requireComplete(t), selector)
			require.JSONEq(t, want, ask(t, b.members[0].api.AllTenants(), "label/i/values", "match[]="+selector).requireComplete(t), selector)
		}
	})
}
