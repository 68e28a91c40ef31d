package main

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestEachFormOfMetricIsRead(t *testing.T) {
	found, err := metricsIn("a.go", []byte(`package a
var desc = p.NewDesc("muster_a", "A.", []string{"tenant"}, nil)
func f() {
	p.MustNewConstMetric(desc, p.CounterValue, 1)
	fixed := p.Labels{"door": door}
	p.NewHistogramVec(p.HistogramOpts{Name: "muster_b", Help: "B" + ".", ConstLabels: fixed}, []string{"code"})
	gauge := func(name, help string) { register(p.NewGauge(p.GaugeOpts{Name: name, Help: help})) }
	gauge("muster_c", "C.")
}`))
	require.NoError(t, err)
	require.Equal(t, []metric{
		{"muster_a", "counter", "A.", []string{"tenant"}},
		{"muster_b", "histogram", "B.", []string{"door", "code"}},
		{"muster_c", "gauge", "C.", nil},
	}, found)
}

func TestAnUnreadableMetricIsAnError(t *testing.T) {
	for _, declaration := range []string{
		`"muster_a"`,
		`elsewhere("muster_a", "A.")`,
		`p.NewDesc("muster_a", "A.", nil, nil)`,
		`p.NewGauge(p.GaugeOpts{Name: "muster_a"})`,
		`p.NewGauge(p.GaugeOpts{Name: "muster_" + name, Help: "A."})`,
		`p.NewGauge(p.GaugeOpts{Namespace: "muster", Name: "a", Help: "A."})`,
		`p.NewGaugeVec(p.GaugeOpts{Name: "muster_a", Help: "A."}, labels())`,
	} {
		_, err := metricsIn("a.go", []byte("package a; var m = "+declaration))
		require.ErrorContains(t, err, "a.go: ", declaration)
	}
}
