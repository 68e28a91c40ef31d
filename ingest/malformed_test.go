package ingest

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/klauspost/compress/snappy"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ingest/account"
	"github.com/muster-metrics/muster/ingest/writetest"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/scripts/testkit"
)

func TestABodyInAnotherFormatThanItDeclaresIsQuoted(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		n := single(t, nil, nil)
		raw, err := writetest.Samples(1, now(), 1).Marshal()
		require.NoError(t, err)
		framed := append([]byte("\xff\x06\x00\x00sNaPpY\x01\x05\x00\x00abcd"), '1')
		named := func(encoding string) func(*http.Request) { return header("Content-Encoding", encoding) }
		for name, c := range map[string]struct {
			body     []byte
			encoding string
			want     string
		}{
			"framed":              {framed, "snappy", `want snappy's block format, but the body is damaged or has another format; it begins with "\xff\x06\x00\x00sNaPpY`},
			"snappy-java":         {[]byte("\x82SNAPPY\x00\x00\x00\x00\x01"), "snappy", `begins with "\x82SNAPPY`},
			"empty":               {nil, "snappy", `begins with ""`},
			"empty gzip":          {nil, "gzip", "want gzip"},
			"text":                {[]byte("some_metric 3.14\n"), "snappy", `begins with "some_metric 3.14\n"`},
			"text in zstd's name": {[]byte("up 1"), "zstd", "want zstd"},
			"gzip":                {writetest.Gzip(t, raw), "snappy", "want snappy's block format"},
			"zstd":                {writetest.Zstd(t, raw), "snappy", "want snappy's block format"},
			"snappy in gzip":      {snappy.Encode(nil, raw), "gzip", "want gzip"},
			"protobuf":            {raw, "snappy", "want snappy's block format"},
			"cut":                 {snappy.Encode(nil, raw)[:20], "snappy", "the body is damaged"},
			"JSON in snappy":      {snappy.Encode(nil, []byte(`{"streams": []}`)), "snappy", `the decoded body begins with "{\"streams\": []}"`},
			"text, no encoding":   {[]byte("up 1"), "", `begins with "up 1"`},
			"gzip, no encoding":   {writetest.Gzip(t, raw), "", "check Content-Type and Content-Encoding"},
		} {
			w := n.postRaw(c.body, named(c.encoding))
			text := w.Body.String()
			if w.Code != http.StatusBadRequest || !strings.Contains(text, c.want) || !strings.Contains(text, "malformed body") || strings.Contains(text, "s2") {
				t.Errorf("%s: %d %q, want %q", name, w.Code, text, c.want)
			}
		}
		long := n.postRaw([]byte(strings.Repeat("é", 1000)), named("snappy")).Body.String()
		require.Contains(t, long, `begins with "é`)
		require.Less(t, len(long), 200)
	})
}

// The response shows the timestamp as it was parsed, so that users notice when they send seconds or
// nanoseconds instead of milliseconds.
func TestRefusedTimesAreInTheAnswer(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		n := single(t, nil, nil)
		at := time.Date(2026, 3, 4, 5, 6, 7, 0, time.UTC)
		for sent, want := range map[int64]string{
			at.Unix():      " at 1970-01-21T12:23:20Z (1772600767 ms)",
			at.UnixMicro(): " at 58141-",
			at.UnixNano():  "-", // nanoseconds parsed as milliseconds give a year with eight digits
			0:              " at 1970-01-01T00:00:00Z (0 ms)",
		} {
			text := n.mustPost(writetest.Samples(2, sent, 1), http.StatusBadRequest)
			require.Contains(t, text, `instance="host-0000", job="api"} at `, sent)
			require.Contains(t, text, want)
		}
		refused := n.ing.Account.Refusals(tenantID)
		require.Len(t, refused, 2)
		for _, r := range refused {
			require.Contains(t, r.Detail, "its timestamps use the wrong unit; the first refused sample is at ")
			require.NotContains(t, r.Series, " at ")
		}
		// A conflict concerns one timestamp rather than the whole series, so the response includes
		// the timestamp.
		n.storage.judge = func(labels.Labels) peerpb.Outcome { return peerpb.Outcome_CONFLICT }
		disputed := now()
		require.Contains(t, n.mustPost(writetest.Samples(1, disputed, 1), http.StatusBadRequest), account.AtTime(disputed))
	})
}
