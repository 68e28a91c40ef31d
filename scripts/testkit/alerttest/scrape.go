package alerttest

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"sync"
	"time"

	dto "github.com/prometheus/client_model/go"
	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
)

// scrapeTimeout is Prometheus' default.
const scrapeTimeout = 10 * time.Second

// Target is one node.
type Target struct {
	// Name is the value of the label instance.
	Name string
	// Gather returns the node's metrics. An error, or a return after the end of ctx, sets the metric up to 0.
	Gather func(ctx context.Context) ([]*dto.MetricFamily, error)
}

// HTTPTarget returns a target that requests the URL of a /metrics page.
func HTTPTarget(name string, client *http.Client, url string) Target {
	return Target{Name: name, Gather: func(ctx context.Context) ([]*dto.MetricFamily, error) {
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
		if err != nil {
			return nil, err
		}
		req.Header.Set("Accept-Encoding", "identity")
		resp, err := client.Do(req)
		if err != nil {
			return nil, err
		}
		defer resp.Body.Close()
		if resp.StatusCode != http.StatusOK {
			return nil, fmt.Errorf("%s returned %s", url, resp.Status)
		}
		p := expfmt.NewTextParser(model.UTF8Validation)
		families, err := p.TextToMetricFamilies(resp.Body)
		return slices.Collect(maps.Values(families)), err
	}}
}

// scrapeAll scrapes the targets concurrently.
func (m *Monitor) scrapeAll(ctx context.Context) promql.Vector {
	ctx, cancel := context.WithTimeout(ctx, scrapeTimeout)
	defer cancel()
	targets := m.cfg.Targets()
	results := make([]promql.Vector, len(targets))
	var running sync.WaitGroup
	for i, target := range targets {
		running.Go(func() { results[i] = m.scrape(ctx, target) })
	}
	running.Wait()
	return slices.Concat(results...)
}

// scrape returns the metric up, and the target's samples of the families that the rules read.
func (m *Monitor) scrape(ctx context.Context, target Target) promql.Vector {
	up := labels.FromStrings(model.MetricNameLabel, "up", model.InstanceLabel, target.Name, model.JobLabel, "muster")
	families, err := target.Gather(ctx)
	if err != nil || ctx.Err() != nil {
		return promql.Vector{{Metric: up}}
	}
	families = slices.DeleteFunc(families, func(f *dto.MetricFamily) bool { return !m.store.keepsFamily(f.GetName()) })
	samples, err := expfmt.ExtractSamples(&expfmt.DecodeOptions{}, families...)
	if err != nil {
		return promql.Vector{{Metric: up}}
	}
	result := promql.Vector{{Metric: up, F: 1}}
	b := labels.NewBuilder(up)
	for _, s := range samples {
		b.Reset(up)
		for name, value := range s.Metric {
			if name == model.InstanceLabel || name == model.JobLabel {
				name = model.ExportedLabelPrefix + name
			}
			b.Set(string(name), string(value))
		}
		result = append(result, promql.Sample{Metric: b.Labels(), F: float64(s.Value)})
	}
	return result
}
