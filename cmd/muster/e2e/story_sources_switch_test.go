package e2e

import (
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/golang/snappy"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// beforeTheRaise returns a cluster at version 10 with the tenant a.
func beforeTheRaise(t *testing.T, tenantFlags ...string) (*bed, tokenCaller) {
	b, _ := version10Bed(t, raiseSoon)
	b.cli(0, append([]string{"tenant", "create", "a"}, tenantFlags...)...)
	return b, b.tenantCaller(b.newTenantToken("a"))
}

// scrapeAcrossTheRaise calls scrape every 15 seconds for six minutes.
func scrapeAcrossTheRaise(scrape func()) {
	for range 24 {
		scrape()
		time.Sleep(15 * time.Second)
	}
}

// assertSteady checks the value of an expression at each second of scrapeAcrossTheRaise.
func (b *bed) assertSteady(want float64, expr string) {
	b.t.Helper()
	values := "((" + expr + ") or vector(0))[5m50s:1s]"
	assert.InDelta(b.t, want, b.scalar("a", "min_over_time("+values+")"), 0, "minimum of %s", expr)
	assert.InDelta(b.t, want, b.scalar("a", "max_over_time("+values+")"), 0, "maximum of %s", expr)
}

// writesOne sends the current sample of a series, and returns the response of a refusal, or "".
func (c tokenCaller) writesOne(params string, pairs ...string) string {
	raw := snappy.Encode(nil, body(sample{labels.FromStrings(pairs...), time.Now().UnixMilli(), 1}))
	code, text := c.send(http.MethodPost, "/api/v1/write?"+params, raw, "Content-Type", "application/x-protobuf")
	if code == http.StatusNoContent {
		return ""
	}
	return fmt.Sprint(code, " ", text)
}

func attributesJSON(pairs ...string) string {
	var all []string
	for ; len(pairs) > 0; pairs = pairs[2:] {
		all = append(all, fmt.Sprintf(`{"key":%q,"value":{"stringValue":%q}}`, pairs[0], pairs[1]))
	}
	return "[" + strings.Join(all, ",") + "]"
}

// gaugeResourceJSON returns an OTLP resource with a gauge whose current value is 1.
func gaugeResourceJSON(resource []string, name string, point ...string) string {
	return fmt.Sprintf(`{"resource":{"attributes":%s},"scopeMetrics":[{"metrics":[{"name":%q,"gauge":{"dataPoints":[{"timeUnixNano":"%d","asDouble":1,"attributes":%s}]}}]}]}`,
		attributesJSON(resource...), name, time.Now().UnixNano(), attributesJSON(point...))
}

// exportsResources returns the response if it rejects anything, or "".
func (c tokenCaller) exportsResources(params string, resources ...string) string {
	export := `{"resourceMetrics":[` + strings.Join(resources, ",") + `]}`
	code, text := c.send(http.MethodPost, otlpPath+"?"+params, []byte(export), "Content-Type", "application/json")
	if code == http.StatusOK && !strings.Contains(text, "refused") && !strings.Contains(text, "rejected ") {
		return ""
	}
	return fmt.Sprint(code, " ", text)
}

// ha removes the replica label, so the series has the same labels before and after the raise.
func TestTheRaiseKeepsASeriesWhoseExtraLabelIsTheReplicaLabel(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b, c := beforeTheRaise(t, "--ha")
		refusals := map[string]int{}
		scrapeAcrossTheRaise(func() {
			if text := c.writesOne("extra_label=__replica__=one", "__name__", "up", "cluster", "eu"); text != "" {
				refusals[text]++
			}
		})
		assert.Empty(t, refusals)
		b.assertSteady(1, "sum(up)")
		assert.InDelta(t, 24, b.scalar("a", "sum(count_over_time(up[7m]))"), 0)
	})
}

func TestTheRaiseKeepsTheSeriesOfASenderWithoutExtraLabel(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b, c := beforeTheRaise(t)
		scrapeAcrossTheRaise(func() {
			require.Empty(t, c.writesOne("", "__name__", "up"))
			time.Sleep(time.Second)
			require.Empty(t, c.writesOne("extra_label=site=north", "__name__", "up"))
			time.Sleep(time.Millisecond)
		})
		b.assertSteady(1, `count(up{site=""})`)
	})
}

// A collector batches both resources. The second has no service.instance.id, and gains host_name and env.
func TestTheRaiseKeepsAnUnchangedSeriesInTheRequestOfARenamedOne(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b, c := beforeTheRaise(t)
		app := []string{"service.name", "shop", "service.instance.id", "1"}
		refusals := map[string]int{}
		scrapeAcrossTheRaise(func() {
			text := c.exportsResources("",
				gaugeResourceJSON(app, "queued"), gaugeResourceJSON(app, "queued", "env", "test"),
				gaugeResourceJSON([]string{"host.name", "web1", "env", "prod"}, "load"))
			if text != "" {
				refusals[text]++
			}
		})
		assert.Empty(t, refusals)
		b.assertSteady(2, "sum(queued)")
	})
}

// env is a resource attribute of the first resource, and has always been a label of the second one's data point.
func TestTheRaiseDoublesNoSumIfAnotherResourceGainsTheLabelOfADataPoint(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b, c := beforeTheRaise(t)
		scrapeAcrossTheRaise(func() {
			require.Empty(t, c.exportsResources("",
				gaugeResourceJSON([]string{"host.name", "web1", "env", "prod"}, "load"),
				gaugeResourceJSON([]string{"host.name", "web2"}, "queued", "env", "test")))
		})
		b.assertSteady(1, "sum(load)")
		b.assertSteady(1, "sum(queued)")
	})
}

// target_info has always had the resource's attributes, and gains only the extra label.
func TestTheRaiseNeitherDoublesNorRefusesTargetInfoWithExtraLabel(t *testing.T) {
	for name, flags := range map[string][]string{"no limit": nil, "full tenant": {"--active-series", "2"}} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T) {
				b, c := beforeTheRaise(t, flags...)
				scrapeAcrossTheRaise(func() {
					c.exportsResources("extra_label=site=north", gaugeResourceJSON([]string{"service.name", "shop", "host.name", "web1"}, "load"))
				})
				b.assertSteady(1, "count(target_info)")
				assert.Len(t, b.query(0, "-t", "a", `target_info{site="north"}`), 1)
			})
		})
	}
}

func TestAFormerSeriesLeavesTheLimitIfItsSuccessorStartsLate(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		_, c := beforeTheRaise(t, "--active-series", "2")
		for range 2 {
			require.Empty(t, c.writesOne("extra_label=site=north", "__name__", "backup"))
			time.Sleep(10 * time.Minute)
		}
		require.Empty(t, c.writesOne("", "__name__", "second"), "the tenant sends two series")
	})
}

func TestTheRaiseDoublesNoIncreaseWithZeroSamples(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b, c := beforeTheRaise(t, "--start-timestamps", "zero_samples")
		start, total := time.Now().UnixNano(), 0
		scrapeAcrossTheRaise(func() {
			time.Sleep(time.Millisecond)
			total += 10
			require.Empty(t, c.exportsResources("", fmt.Sprintf(`{"resource":{"attributes":%s},"scopeMetrics":[{"metrics":[{"name":"orders","sum":
				{"isMonotonic":true,"aggregationTemporality":2,"dataPoints":[{"startTimeUnixNano":"%d","timeUnixNano":"%d","asDouble":%d}]}}]}]}`,
				attributesJSON("host.name", "web1"), start, time.Now().UnixNano(), total)))
		})
		assert.InEpsilon(t, total, b.scalar("a", "sum(increase(orders_total[1h]))"), 0.15)
		b.assertSteady(1, "count(orders_total)")
	})
}

func TestCounterFunctionsRefuseDeltasAfterRelabelling(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := slottedBed(t, 1, 1, fewSlots)
		b.cli(0, "tenant", "create", "a", "--relabel", b.save("rules.yml", `[{action: labelkeep, regex: __name__|job|instance|host_name}]`))
		c := b.tenantCaller(b.newTenantToken("a"))
		for range 20 {
			time.Sleep(15 * time.Second)
			c.exportsSum("", "web1", "orders", deltaSum, 150)
		}
		c.gets("/api/v1/query?query="+url.QueryEscape("rate(orders_total[5m])"), http.StatusUnprocessableEntity, "use sum_over_time")
	})
}

func TestResourcesThatDifferInTheSplitLabelAreNotMerged(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := slottedBed(t, 1, 1, fewSlots)
		b.cli(0, "settings", "set", "split_tenant_label=team")
		b.cli(0, "tenant", "create", "a")
		c := b.tenantCaller(b.newTenantToken("a"))
		for _, team := range []string{"red", "blue"} {
			time.Sleep(time.Second)
			require.Empty(t, c.exportsResources("", gaugeResourceJSON([]string{"team", team}, "load")))
		}
		require.InDelta(t, 2, b.scalar("a", "sum(load)"), 0)
	})
}
