package e2e

import (
	"encoding/json"
	"fmt"
	"math"
	"net/http"
	"net/url"
	"slices"
	"testing"
	"time"

	"github.com/golang/snappy"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/muster-metrics/muster/scripts/testkit"
)

// vmagentFamily is the metadata that vmagent sends for a metric family.
type vmagentFamily struct{ name, help string }

// vmagentBlock encodes a write request as vmagent does. Each sample is its own series entry, so
// consecutive scrapes repeat a series. Labels are unsorted, with the name first and instance and
// job last. Zero values are omitted. Metadata follows the series and includes VictoriaMetrics'
// non-standard tenant fields.
func vmagentBlock(samples []sample, families ...vmagentFamily) (block []byte) {
	message := func(to []byte, number protowire.Number, m []byte) []byte {
		return protowire.AppendBytes(protowire.AppendTag(to, number, protowire.BytesType), m)
	}
	number := func(to []byte, field protowire.Number, v uint64) []byte {
		return protowire.AppendVarint(protowire.AppendTag(to, field, protowire.VarintType), v)
	}
	for _, s := range samples {
		var series, point []byte
		for _, l := range asScraped(s.labels) {
			series = message(series, 1, message(message(nil, 1, []byte(l.Name)), 2, []byte(l.Value)))
		}
		if s.v != 0 {
			point = protowire.AppendFixed64(protowire.AppendTag(nil, 1, protowire.Fixed64Type), math.Float64bits(s.v))
		}
		block = message(block, 1, message(series, 2, number(point, 2, uint64(s.t))))
	}
	for _, f := range families {
		m := number(number(number(nil, 12, 7), 11, 42), 1, 2) // fields 12 and 11 are VictoriaMetrics' project and account IDs; field 1 is the metric type, gauge
		block = message(block, 3, message(message(m, 2, []byte(f.name)), 4, []byte(f.help)))
	}
	return block
}

// asScraped returns the labels in the order in which vmagent sends them.
func asScraped(ls labels.Labels) (out []labels.Label) {
	place := map[string]int{model.MetricNameLabel: -1, "instance": 1, "job": 2}
	ls.Range(func(l labels.Label) { out = append(out, l) })
	slices.Reverse(out)
	slices.SortStableFunc(out, func(a, b labels.Label) int { return place[a.Name] - place[b.Name] })
	return out
}

// vmranges returns the bucket series of a VictoriaMetrics histogram, which have a vmrange label.
func vmranges(n int, at int64) []sample {
	out := batch("h_bucket", n, at)
	for i := range out {
		out[i].labels = labels.NewBuilder(out[i].labels).Set("vmrange", fmt.Sprintf("%.3fe+00...%.3fe+00", 1+float64(i)/100, 1+float64(i+1)/100)).Labels()
	}
	return out
}

// vmagentSends posts an encoded write request with vmagent's headers and retry behaviour, and
// returns the final response.
func (b *bed) vmagentSends(i int, tenant string, block []byte) (status int, text string) {
	b.t.Helper()
	body := zstdOf(b.t)(block)
	testkit.Eventually(b.t, "vmagent sends a block", func() error {
		status, text = b.post(i, tenant, body, "Content-Encoding", "zstd",
			"X-VictoriaMetrics-Remote-Write-Version", "1", "X-Prometheus-Remote-Write-Version", "", "User-Agent", "vmagent")
		if status/100 == 2 || status == http.StatusConflict {
			return nil
		}
		require.NotEqual(b.t, 4, status/100, "%d %s", status, text)
		return fmt.Errorf("%d %s", status, text)
	})
	return status, text
}

// whatVmagentSendsIsReadBack sends write requests as vmagent does, split by size rather than at
// scrape boundaries, and checks the stored samples.
func whatVmagentSendsIsReadBack(t *testing.T, b *bed) {
	at := time.Now().UnixMilli()
	rounds := scrapes("m", 60, 5, at)
	for k := range rounds {
		rounds[k] = append(rounds[k], vmranges(20, at+int64(k)*1000)...)
	}
	var blocks [][]byte
	for rows := range slices.Chunk(slices.Concat(rounds...), 130) {
		blocks = append(blocks, vmagentBlock(rows, vmagentFamily{"m", "what was scraped"}))
	}
	for k, block := range blocks {
		status, text := b.vmagentSends(k%len(b.nodes), "vmagent", block)
		require.Equal(t, http.StatusNoContent, status, text)
	}
	b.identical("vmagent", rounds)

	// A sample that can never be stored gets a 409, so that vmagent neither retries the request nor
	// falls back from zstd to snappy. The request's other samples are stored.
	late := batch("late", 3, at)
	late[1].t -= (48 * time.Hour).Milliseconds()
	status, text := b.vmagentSends(0, "late", vmagentBlock(late))
	require.Equal(t, http.StatusConflict, status, text)
	require.Contains(t, text, "1 of 3 samples refused for good, 2 stored")
	b.identical("late", [][]sample{{late[0], late[2]}})

	// A vmagent whose zstd request was once rejected, for example by a previous receiver,
	// re-encodes its queued requests with snappy. Resending stored samples must succeed.
	for k, block := range blocks {
		testkit.Eventually(b.t, "the block comes in snappy", func() error {
			status, text := b.post((k+1)%len(b.nodes), "vmagent", snappy.Encode(nil, block), "User-Agent", "vmagent")
			if status != http.StatusNoContent {
				return fmt.Errorf("%d %s", status, text)
			}
			return nil
		})
	}
	b.identical("vmagent", rounds)
	for i := range b.nodes {
		testkit.Eventually(b.t, "the family is described", func() error {
			data, err := b.prometheus(i, "vmagent", "metadata", url.Values{})
			if err != nil {
				return err
			}
			var got map[string][]struct{ Type, Help, Unit string }
			require.NoError(t, json.Unmarshal(data, &got))
			if m := got["m"]; len(m) != 1 || m[0].Type != "gauge" || m[0].Help != "what was scraped" {
				return fmt.Errorf("%s", data)
			}
			return nil
		})
	}
}
