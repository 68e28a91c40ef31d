//go:build integration

// These tests measure the live heap, and their queries time out on the real clock.

package prom

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"net/url"
	"runtime"
	"runtime/debug"
	runtimemetrics "runtime/metrics"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// nodeBudget is the memory budget of the node that boundedNode starts. One query may use a quarter
// of it.
const nodeBudget = 128 << 20

// boundedNode returns the query API of a tenant with three metrics: m has 2,000 series, few has 20
// series with 40 samples each, and h has 4 histograms with 500 buckets.
func boundedNode(t *testing.T) http.Handler {
	b := newTestCluster(t, 1, 1, func(c *Config) {
		c.Memory = fixedMemory(nodeBudget)
		c.Local.LimitMemory(c.Memory)
		t.Cleanup(func() { used, _ := c.Memory.Used(); require.Zero(t, used) })
	})
	key, m := b.AddTenant("a"), b.members[0]
	b.Apply(&clusterpb.PutTenant{Id: "a", Spec: &clusterpb.TenantSpec{Query: &clusterpb.QueryOptions{ExperimentalFunctions: new(true)}}})
	for i := range 2000 {
		m.write(key, labels.FromStrings("__name__", "m", "i", fmt.Sprint(i), "job", fmt.Sprint(i%20)), sample{ms(4 * time.Minute), float64(i % 3)})
	}
	counts := make([]int64, 500)
	for k := range 40 {
		at := sample{ms(time.Duration(40-k) * 15 * time.Second), float64(k)}
		for i := range counts {
			counts[i]++
		}
		for i := range 20 {
			m.write(key, labels.FromStrings("__name__", "few", "job", fmt.Sprint(i), "team", "x"), at)
			if i < 4 {
				m.writeAny(key, labels.FromStrings("__name__", "h", "job", fmt.Sprint(i)), anySample{sample: at, h: histogramOf(counts)})
			}
		}
	}
	percent := debug.SetGCPercent(25) // collect often, because the live heap size is updated only by a garbage collection
	t.Cleanup(func() { debug.SetGCPercent(percent) })
	return m.api.Tenant("a")
}

// discarder is a response recorder that keeps only the start of the body.
type discarder struct{ *httptest.ResponseRecorder }

func (d discarder) Write(b []byte) (int, error) {
	if d.Body.Len() < 300 {
		d.Body.Write(b[:min(len(b), 300)])
	}
	return len(b), nil
}

func liveHeap() int64 {
	s := []runtimemetrics.Sample{{Name: "/gc/heap/live:bytes"}}
	runtimemetrics.Read(s)
	return int64(s[0].Value.Uint64())
}

// post sends a form. It fails the test if the live heap grows by more than half of the node's
// budget, or if the handler runs far beyond its timeout.
func post(t *testing.T, h http.Handler, path string, form url.Values) (code int, text string) {
	t.Helper()
	r := httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/api/v1/"+path, strings.NewReader(form.Encode()))
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	w, done, before := discarder{httptest.NewRecorder()}, make(chan struct{}), liveHeap()
	if before > nodeBudget/4 { // two garbage collections empty the engine's pools
		runtime.GC()
		runtime.GC()
		before = liveHeap()
	}
	go func() {
		defer close(done)
		defer func() {
			if p := recover(); p != nil && p != any(http.ErrAbortHandler) {
				t.Errorf("panic: %v", p)
			}
		}()
		h.ServeHTTP(w, r)
	}()
	for hung := time.After(2 * time.Minute); ; {
		select {
		case <-done:
			return w.Code, w.Body.String()
		case <-hung:
			t.Fatalf("%s does not end: %.500v", path, form)
		case <-time.After(time.Millisecond):
			require.Less(t, liveHeap()-before, int64(nodeBudget/2), "%s %.500v", path, form)
		}
	}
}

// lastMinutes returns the path and form of a range query over the last four minutes, or of an
// instant query if steps is 0.
func lastMinutes(expr string, steps int) (path string, form url.Values) {
	if steps == 0 {
		return "query", url.Values{"query": {expr}, "time": {fmt.Sprint(base.Unix())}}
	}
	return "query_range", url.Values{
		"query": {expr}, "start": {fmt.Sprint(base.Unix() - 240)}, "end": {fmt.Sprint(base.Unix())}, "step": {fmt.Sprint(240 / float64(steps))},
	}
}

func repeated(n int, format string) string {
	parts := make([]string, n)
	for i := range parts {
		parts[i] = fmt.Sprintf(format, i)
	}
	return strings.Join(parts, ",")
}

func TestExpensiveQueriesAreRefusedBeforeTheyAllocate(t *testing.T) {
	h, long := boundedNode(t), strings.Repeat("x", 1000)
	doubled := "few"
	for range 30 {
		doubled = `label_replace(` + doubled + `, "team", "$1$1", "team", "(.*)")`
	}
	for name, c := range map[string]struct {
		expr  string
		steps int
	}{
		"subquery":           {`max_over_time(up[1y:1ms])`, 0},
		"shorter subquery":   {`max_over_time(up[4h:1ms])`, 0},
		"nested subqueries":  {`max_over_time(max_over_time(up[1s:1ms])[1d:1h])`, 0},
		"no selector":        {`absent_over_time((vector(1) > 1)[30m:1ms])`, 0},
		"computed range":     {`max_over_time(up[1h*4:1ms])`, 0},
		"step below 1ms":     {`max_over_time(up[1m:0.0001])`, 0},
		"label_join":         {`count(label_join(m, "a", "` + long + `"` + strings.Repeat(`,"i"`, 100) + `))`, 0},
		"label_replace":      {`count(label_replace(m, "a", "` + strings.Repeat(long, 100) + `", "i", ".*"))`, 0},
		"doubled labels":     {doubled, 0},
		"capture groups":     {`label_replace(few, "a", "b", "job", "` + strings.Repeat("(.?)", 3000) + `")`, 0},
		"copied label":       {`m * on() group_left(a) label_replace(vector(1), "a", "` + strings.Repeat(long, 100) + `", "", "")`, 0},
		"count_values":       {`count_values("v", vector(time()))`, 4000},
		"count_values name":  {`count_values by (i) ("` + strings.Repeat(long, 100) + `", m)`, 0},
		"changing join":      {`few * on() group_left(v) count_values("v", vector(time()))`, 600},
		"join of groups":     {`sum by (job) (m) * on(i) group_left(v) count_values("v", vector(time()))`, 600},
		"histograms":         {`h * 2`, 4000},
		"histogram subquery": {`rate(h[5m:20ms])`, 0},
		"many matchers":      {`count(m{` + repeated(900, `i=~".+|x%d"`) + `})`, 0},
		"repetition":         {`m{` + repeated(900, `i=~"(abcdefgh%d){1000}"`) + `}`, 0},
		"Unicode classes":    {`m{i=~"` + strings.Repeat(`\\pL`, 30000) + `"}`, 0},
	} {
		t.Run(name, func(t *testing.T) {
			path, form := lastMinutes(c.expr, c.steps)
			if c.steps > 0 { // in pieces the query may fit, and post checks that it does
				code, text := post(t, h, path, form)
				require.Contains(t, []int{http.StatusOK, http.StatusUnprocessableEntity}, code, text)
				form.Set("stats", "true")
			}
			code, text := post(t, h, path, form)
			require.Equal(t, http.StatusUnprocessableEntity, code, text)
			require.NotContains(t, text, "unexpected error")
		})
	}
	patterns := `m{` + repeated(900, `i=~"(abcdefgh%d){1000}"`) + `}`
	for path, param := range map[string]string{
		"series": "match[]", "labels": "match[]", "query_exemplars": "query", "format_query": "query", "parse_query": "query",
	} {
		code, text := post(t, h, path, url.Values{param: {patterns}})
		require.Equal(t, http.StatusUnprocessableEntity, code, "%s: %s", path, text)
		if param == "match[]" {
			code, text = post(t, h, path, url.Values{param: {`m{` + repeated(900, `i=~".+|x%d"`) + `}`}})
			require.Equal(t, http.StatusUnprocessableEntity, code, "%s: %s", path, text)
		}
	}
}

func TestARefusalDoesNotShowWhetherAPatternMatchesHiddenSeries(t *testing.T) {
	h := boundedNode(t)
	for copies, want := range map[int]int{10: http.StatusOK, 300: http.StatusUnprocessableEntity} {
		for _, pattern := range []string{`i!~"[0-9]+|x%d"`, `i!~"[a-z]+|x%d"`} {
			code, text := post(t, h, "query", url.Values{"query": {`few{` + repeated(copies, pattern) + `}`}, "extra_label": {"team=x"}})
			require.Equal(t, want, code, "%d copies of %s: %s", copies, pattern, text)
		}
	}
}

// The worst-case cost of these queries is far above the memory budget, but their actual cost is
// within it.
func TestOrdinaryQueriesFit(t *testing.T) {
	h := boundedNode(t)
	for expr, steps := range map[string]int{
		`sum by (job) (m)`:                               800,
		`sum without (i) (m)`:                            800,
		`topk(3, m)`:                                     400,
		`count_values("v", m)`:                           200,
		`m * on(job) group_left(team) few`:               200,
		`histogram_quantile(0.9, h)`:                     500,
		`max_over_time(sum(few)[1d:1m])`:                 1000,
		`m{` + repeated(8, `i!~"%d.+"`) + `}`:            200,
		`label_replace(m, "a", "$1:$2", "i", "(.)(.*)")`: 500,
		`m * on(job) group_left(a) label_replace(few, "a", "$1", "job", "(.*)")`:                    200,
		`m{i=~"(` + strings.ReplaceAll(repeated(2000, `host-%d\\.example\\.org`), ",", "|") + `)"}`: 0,
	} {
		path, form := lastMinutes(expr, steps)
		code, text := post(t, h, path, form)
		require.Equal(t, http.StatusOK, code, "%.100s: %s", expr, text)
	}
}

// Without cancellation, evaluating the subquery windows of this single series would take hours.
func TestATimeoutEndsTheEvaluationOfOneSeries(t *testing.T) {
	path, form := lastMinutes(`quantile_over_time(0.5, vector(time())[100s:1ms])[100s:1ms]`, 0)
	form.Set("timeout", "1")
	code, text := post(t, boundedNode(t), path, form)
	require.Equal(t, http.StatusServiceUnavailable, code, text)
}

// generator produces random PromQL expressions, many of them expensive.
type generator struct{ *rand.Rand }

func (g generator) oneOf(texts ...string) string { return texts[g.IntN(len(texts))] }
func (g generator) label() string                { return g.oneOf("i", "job", "a", "v") }
func (g generator) text() string                 { return strings.Repeat("x", []int{1, 10, 3000, 30000}[g.IntN(4)]) }

func (g generator) selector() string {
	return g.oneOf("m", "few", "few", "h", "none", `{job="1"}`, `m{`+repeated(1+g.IntN(200), `i=~".+|%d"`)+`}`)
}

func (g generator) matrix(depth int) string {
	modifier, length := g.oneOf("", "", "", " @ end()", " offset 1m"), g.oneOf("5s", "1m", "10m", "1d", "1y")
	if g.IntN(3) == 0 {
		return g.selector() + "[" + length + "]" + modifier
	}
	return "(" + g.vector(depth) + ")[" + length + ":" + g.oneOf("1ms", "50ms", "1s", "", "1h") + "]" + modifier
}

func (g generator) vector(depth int) string {
	if depth--; depth < 0 {
		return g.oneOf(g.selector(), g.selector(), g.selector()+" @ start()", "vector(time())")
	}
	switch g.IntN(8) {
	case 0:
		return g.oneOf("rate(", "last_over_time(", "absent_over_time(", "quantile_over_time(time(), ") + g.matrix(depth) + ")"
	case 1:
		return g.oneOf("sum", "max", "count") + g.oneOf("", " by ("+g.label()+")", " without ("+g.label()+")") + "(" + g.vector(depth) + ")"
	case 2:
		return "count_values" + g.oneOf("", " by (job)", " without ()") + `("v", ` + g.vector(depth) + ")"
	case 3:
		return fmt.Sprintf(`label_join(%s, %q, %q%s)`, g.vector(depth), g.label(), g.text(), strings.Repeat(`,"`+g.label()+`"`, 1+g.IntN(30)))
	case 4:
		return fmt.Sprintf(`label_replace(%s, %q, "%s-%s", %q, "(.*)")`, g.vector(depth), g.label(), strings.Repeat("$1", g.IntN(30)), g.text(), g.label())
	case 5:
		op := g.oneOf("+", "or", "unless", "* on() group_left(v, a)", "* on(job) group_right(a)", "> ignoring(i) group_left()")
		return "(" + g.vector(depth) + ") " + op + " (" + g.vector(depth) + ")"
	case 6:
		return "(" + g.vector(depth) + ")" + g.oneOf(" * time()", " > 1", " + 1")
	default:
		return g.oneOf("-(", "timestamp(", "topk(5, ", "histogram_quantile(time(), ", "sort(", "absent(", "info(") + g.vector(depth) + ")"
	}
}

func TestRandomQueriesStayWithinMemoryAndTime(t *testing.T) {
	h, codes := boundedNode(t), map[int]int{}
	for seed := range uint64(100) {
		g := generator{rand.New(rand.NewPCG(seed, 0))}
		path, form := lastMinutes(g.vector(1+g.IntN(4)), []int{0, 0, 20, 300, 10000}[g.IntN(5)])
		form.Set("timeout", "0.5")
		code, text := post(t, h, path, form)
		require.NotContains(t, text, "unexpected error", "seed %d", seed)
		require.Contains(t, []int{200, 422, 503}, code, "seed %d: %s", seed, text)
		codes[code]++
	}
	require.NotZero(t, codes[200], "%v", codes)
	require.NotZero(t, codes[422], "%v", codes)
}

func TestLongExpressionsAreFormattedAsPrometheusDoes(t *testing.T) {
	b := newTestCluster(t, 1, 1)
	a := b.members[0].api
	for seed := range uint64(100) {
		text := generator{rand.New(rand.NewPCG(seed, 0))}.vector(3)
		expr, err := a.experimentalParser.ParseExpr(text)
		require.NoError(t, err)
		want := expr.Pretty(0)
		require.Equal(t, want, pretty(t.Context(), expr))
	}
	// Prometheus' own formatter copies more than 100 GB for this expression.
	chain := `m{a="` + strings.Repeat("x", 200_000) + `"}` + strings.Repeat("+1", 990)
	code, text := post(t, a.Tenant("a"), "format_query", url.Values{"query": {chain}})
	require.Equal(t, http.StatusOK, code, text)
}
