package ruler

import (
	"errors"
	"fmt"
	"runtime"
	"strings"
	"testing"
	"time"
	"weak"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

func TestASlowGroupSkipsEvaluationsAndDelaysNoOtherTenant(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		b.intercept(func(c call) error {
			if c.query == "slow" {
				return sleep(c.ctx, time.Hour, nil)
			}
			return nil
		})
		b.putRules("a", steadyRules+", {record: never, expr: slow}")
		b.putRules("b", steadyRules)
		runUntil(40 * time.Minute)
		status := b.status("a")
		require.Contains(t, status.Error, "never: ")
		require.Contains(t, status.Delay, "skipped")
		require.Less(t, status.Lag, 4*time.Minute)
		b.requireFiring("Always")
		b.stores["b"].requireWhole("clock", time.Minute)
	})
}

func TestHugeResultsFailOnlyTheirRules(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		b.memoryBytes = 256 << 10
		b.failOver()
		for i := range 200 {
			b.fill(fmt.Sprintf(`wide{i="%d"}`, i), 0, time.Second, 1)
			b.stores["b"].fill(fmt.Sprintf(`wide{i="%d"}`, i), 0, time.Second, 1)
		}
		list := steadyRules + ", {alert: Wide, expr: wide}"
		for i := range 10 {
			list += fmt.Sprintf(", {record: copy%d, expr: wide}", i)
		}
		b.putRules("a", list)
		runUntil(time.Minute)
		b.putRules("b", "{record: copy, expr: wide}")
		runUntil(3 * time.Minute)
		require.Contains(t, b.status("a").Error, "--memory-budget")
		require.Len(t, b.samples(`{__name__=~"copy.", i="0"}`), 3*3, "three copies fit in half of the memory")
		b.requireWhole("clock", time.Minute)
		require.Len(t, b.stores["b"].samples("copy"), 2*200)

		b.putRules("a", steadyRules)
		b.apply(&clusterpb.PutRules{Tenant: "a", Prune: true})
		b.apply(&clusterpb.DeleteTenant{Id: "b"})
		runUntil(6 * time.Minute)
		require.Empty(t, b.ruler.memory.tenants)
	})
}

// If groups are added one by one, each would otherwise keep another version of the whole file.
func TestAnUnchangedGroupDoesNotRetainItsOldFile(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		const kept = "groups:\n- {name: kept, rules: [{record: clock, expr: time()}]}\n"
		b.putFile("a", kept+"- {name: changed, rules: [{record: one, expr: up}]}")
		old := weak.Make(&b.ruler.Definitions(b.control.State(), "a")[1].Spec.Rules[0])
		b.putFile("a", kept+"- {name: changed, rules: [{record: two, expr: up}]}")
		runtime.GC()
		require.Nil(t, old.Value())
	})
}

func TestAPanicOrAHugeTemplateFailsOnlyItsRule(t *testing.T) {
	for want, rule := range map[string]string{
		"panicked":      `{alert: Bad, expr: panics}`,
		"for one alert": `{alert: Bad, expr: long, annotations: {text: '` + strings.Repeat("{{ $labels.text }}", 20) + `'}}`, // labels panic at 16 MiB
		"range":         `{alert: Bad, expr: vector(1), annotations: {text: '{{ range 2000000 }}0123456789{{ end }}'}}`,
	} {
		t.Run(want, func(t *testing.T) {
			withBed(t, func(t *testing.T, b *bed) {
				b.fill(`long{text="`+strings.Repeat("x", 1<<20)+`"}`, 0, time.Second, 1)
				b.intercept(func(c call) error {
					if c.query == "panics" {
						panic("broken")
					}
					return nil
				})
				b.putRules("a", rule+", "+steadyRules)
				runUntil(2 * time.Minute)
				b.failOver()
				runUntil(4 * time.Minute)
				require.Contains(t, b.status("a").Error, want)
				require.EqualValues(t, 1, b.ruler.Report().GetFailingGroups())
				b.requireWhole("clock", time.Minute)
				b.requireFiring("Always")
			})
		})
	}
}

func TestRefusedResultsDoNotHideAlerts(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		b.intercept(func(c call) error {
			for i := range c.samples {
				c.refused[i] = errors.New("series limit")
			}
			return nil
		})
		b.putRules("a", steadyRules)
		runUntil(25 * time.Minute)
		require.Equal(t, "clock: series limit", b.status("a").Error)
		b.requireWhole(CheckpointMetric, time.Minute)
		b.requireFiring("Always")
	})
}

func TestSlowRulesLeaveSlotsForOtherGroups(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		b.intercept(func(c call) error {
			if strings.Contains(c.query, "30d") {
				return sleep(c.ctx, time.Hour, nil)
			}
			return nil
		})
		file := "groups:\n- {name: g, interval: 10s, query_offset: 0s, rules: [{alert: Down, expr: up == 0}]}\n"
		for i := range 60 {
			file += fmt.Sprintf("- {name: slo%d, rules: [{record: slo, expr: 'avg_over_time(errors[30d])'}]}\n", i)
		}
		b.fill("up", 3*time.Minute, 5*time.Minute, 0)
		b.putFile("a", file)
		runUntil(3*time.Minute + 10*time.Second)
		b.requireFiring("Down")
	})
}

func TestASlowGroupEvaluatesThePresent(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		b.intercept(func(c call) error {
			if c.query == "slow" {
				return sleep(c.ctx, 20*time.Second, nil)
			}
			return nil
		})
		b.fill("up", 4*time.Minute, 6*time.Minute, 0)
		b.putFile("a", "groups: [{name: g, interval: 10s, query_offset: 0s, rules: [{record: r, expr: slow}, {alert: Down, expr: up == 0}]}]")
		runUntil(4*time.Minute + 40*time.Second)
		b.requireFiring("Down")
	})
}
