package prom

import (
	"context"
	"fmt"
	"io"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
)

// wholeAndSplit returns the responses to a range query before and after query_samples is lowered.
func (b *testCluster) wholeAndSplit(form string, samples int64) (whole, split reply) {
	h := b.members[0].api.Tenant("a")
	whole = ask(b.t, h, "query_range", form)
	settings := state.DefaultSettings()
	settings.History = b.State().Settings().GetHistory()
	settings.QuerySamples = &samples
	b.Apply(&clusterpb.PutSettings{Settings: settings})
	return whole, ask(b.t, h, "query_range", form)
}

func TestPiecesInferTheSameLabelNames(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		const count = maxSeriesLookups / 5
		block := blockOf("a", "receive-0")
		written := []apitest.Series{{Labels: labels.FromStrings("__name__", "other", "exported_tenant_id", "x"), Samples: []apitest.Sample{{T: ms(0)}}}}
		for i := range count {
			block.Series = append(block.Series, seriesAt(fmt.Sprintf("exported_tenant_id x i %03d", i), 23*oneDay))
			written = append(written, apitest.Series{
				Labels: labels.FromStrings("__name__", "m", "tenant_id", "x", "i", fmt.Sprintf("%03d", i)), Samples: []apitest.Sample{{T: ms(0)}},
			})
		}
		b := directCluster(t, 3, apitest.NewGateway(t, block))
		key := b.AddTenant("a")
		for _, m := range b.members {
			m.Write(key, written...)
		}
		whole, split := b.wholeAndSplit(graphOf("sum by (tenant_id) (count_over_time(m[5d]))", time.Hour, 20*oneDay), 20*count)
		require.Equal(t, whole.requireComplete(t), string(split.Data), split.Warnings)
		split.requireComplete(t)
	})
}

func TestPiecesNameAllTimesThatTheBucketDidNotServe(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		g := apitest.NewGateway(t, blockOf("a", "thanos", seriesAt("job old", 60*oneDay, oneDay)))
		b := gatewayCluster(t, 3, g)
		key := b.AddTenant("a")
		for i := range 200 {
			b.write(key, labels.FromStrings("__name__", "m", "i", fmt.Sprint(i)), sample{ms(60 * oneDay), 1})
		}
		g.Stop()
		whole, split := b.wholeAndSplit(graphOf("sum(count_over_time(m[90d]))", oneDay, 0)+"&partial_response=true", 4000)
		want := "samples up to " + timeText(ms(oneDay))
		require.Contains(t, fmt.Sprint(whole.Warnings), want)
		require.Contains(t, fmt.Sprint(split.Warnings), want)
	})
}

func TestADiscardedPieceLeavesNoWarning(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		g := apitest.NewGateway(t, blockOfSite("eu", seriesAt("job old", 20*oneDay)))
		b := gatewayCluster(t, 3, g)
		key := b.AddTenant("a")
		for i := range 400 {
			b.write(key, labels.FromStrings("__name__", "wide", "i", fmt.Sprint(i)), sample{ms(time.Minute), 1})
		}
		settings := state.DefaultSettings()
		settings.IgnoredExternalLabels = &clusterpb.LabelNames{Names: []string{"site"}}
		settings.QuerySamples = new(int64(20_000))
		b.ApplyAt(ms(0), &clusterpb.PutSettings{Settings: settings})
		b.bucket.Bucket = distantBucket{b.bucket.Bucket}
		got := ask(t, b.members[0].api.Tenant("a"), "query_range", overRange("sum(abs(wide))-sum(count_over_time(m[30d]))", 100))
		require.Greater(t, testutil.ToFloat64(b.members[0].api.metrics.pieces), 1.0)
		got.requireComplete(t)
	})
}

// distantBucket takes five seconds to return an object.
type distantBucket struct{ objstore.Bucket }

func (d distantBucket) Get(ctx context.Context, name string) (io.ReadCloser, error) {
	select {
	case <-ctx.Done():
		return nil, ctx.Err()
	case <-time.After(5 * time.Second):
		return d.Bucket.Get(ctx, name)
	}
}
