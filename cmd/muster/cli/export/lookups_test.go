package export

import (
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
)

// timeOutOnYears makes the lookups of more than a year exceed the query_timeout, as a large tenant's lookups do.
func timeOutOnYears(w http.ResponseWriter, r *http.Request, next http.Handler) {
	number := func(text string) float64 {
		n, _ := strconv.ParseFloat(text, 64)
		return n
	}
	query := r.URL.Query()
	first, last, _ := strings.Cut(query.Get("stamp_range"), ",")
	lengthMs := max(number(last)-number(first), 1000*(number(query.Get("end"))-number(query.Get("start"))))
	if lengthMs <= float64(366*state.Day) {
		next.ServeHTTP(w, r)
		return
	}
	w.WriteHeader(http.StatusServiceUnavailable)
	_, _ = w.Write([]byte(`{"status":"error","errorType":"timeout","error":"query timed out"}`))
}

// lastYears keeps the number of narrowed lookups small.
func lastYears(o *Options) { o.StartMs = o.NowMs - 400*state.Day }

func TestAnExportSucceedsIfTheSearchForHiddenSamplesExceedsALimit(t *testing.T) {
	b := newBackup(t)
	b.write("m", 10, 9, 1)
	b.Delete("__name__", "other", 0, b.now)
	b.Intercept = timeOutOnYears
	b.requireComplete(lastYears)
}

// busy responds as a node does whose memory other queries are using.
func busy(w http.ResponseWriter) {
	w.WriteHeader(http.StatusServiceUnavailable)
	_, _ = w.Write([]byte(`{"status":"error","errorType":"unavailable","error":"other queries use the memory"}`))
}

func TestANodeThatIsBusyAtFirstAddsNoTenantLabel(t *testing.T) {
	b := newBackup(t)
	b.write("m", 10, 9, 1)
	b.Intercept = func(w http.ResponseWriter, _ *http.Request, _ http.Handler) {
		b.Intercept = nil
		busy(w)
	}
	b.requireComplete()
}

func TestAnExportThatCannotSearchForHiddenSamplesWarnsOrFails(t *testing.T) {
	b := newBackup(t)
	b.write("m", 10, 9, 1)
	b.write("raw", 10, 9, 1)
	b.Delete("__name__", "raw", 0, b.now)
	refusals := 2
	b.Intercept = func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if strings.HasSuffix(r.URL.Path, "/export/hidden") && refusals > 0 {
			refusals--
			busy(w)
			return
		}
		next.ServeHTTP(w, r)
	}
	if _, err := b.try(t.Context()); err == nil {
		require.NotEmpty(t, b.warnings)
	}
}

func TestADeletedSeriesWithItsOwnTenantLabelAddsNoLabelToTheOthers(t *testing.T) {
	b := newBackup(t)
	own := labels.FromStrings("__name__", "own", "tenant_id", "a")
	b.Write(apitest.Series{Labels: own, Samples: []apitest.Sample{{T: b.now - 5*hour}}})
	b.want[fmt.Sprint(own, b.now-5*hour)] = "0"
	b.add("m", apitest.Sample{T: b.now - 5*hour})
	b.requireComplete()
	b.asRelease080()
	b.Delete("__name__", "own", 0, b.now) // or it has expired
	b.add("m", apitest.Sample{T: b.now})
	b.requireComplete()
}
