package aged

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
)

// tolerance is the relative difference that another order of additions can cause.
const tolerance = 1e-12

// IsEmpty reports whether a response has no series or no label values. Every query of the benchmark has a result.
func IsEmpty(body []byte) bool {
	return bytes.Contains(body, []byte(`"result":[]`)) || bytes.Contains(body, []byte(`"data":[]`))
}

// Compare returns an error if two responses differ in their warnings, label values, series or points.
func Compare(got, want []byte) error {
	if bytes.Equal(got, want) {
		return nil
	}
	var a, b struct {
		Data     json.RawMessage
		Warnings []string
	}
	if err := errors.Join(json.Unmarshal(got, &a), json.Unmarshal(want, &b)); err != nil {
		return err
	}
	switch {
	case !slices.Equal(a.Warnings, b.Warnings):
		return fmt.Errorf("warnings %q, want %q", a.Warnings, b.Warnings)
	case bytes.Equal(a.Data, b.Data):
		return nil
	case bytes.HasPrefix(b.Data, []byte("[")):
		return fmt.Errorf("label values %s, want %s", a.Data, b.Data)
	}
	// Results would hide a repeated point. Each point is an array.
	if x, y := bytes.Count(a.Data, []byte("[")), bytes.Count(b.Data, []byte("[")); x != y {
		return fmt.Errorf("the number of series and points differs by %+d", x-y)
	}
	gotSeries, err := fleet.Results(got)
	if err != nil {
		return err
	}
	wantSeries, err := fleet.Results(want)
	if err != nil {
		return err
	}
	return compareSeries(gotSeries, wantSeries)
}

func compareSeries(got, want []fleet.Result) error {
	if len(got) != len(want) {
		return fmt.Errorf("%d series, want %d", len(got), len(want))
	}
	for i, w := range want {
		g := got[i]
		if !maps.Equal(g.Metric, w.Metric) || len(g.Values) != len(w.Values) {
			return fmt.Errorf("%v with %d points, want %v with %d", g.Metric, len(g.Values), w.Metric, len(w.Values))
		}
		for at, wanted := range w.Values {
			value, found := g.Values[at]
			if !found {
				return fmt.Errorf("%v has no point at %d", g.Metric, at)
			}
			if math.IsNaN(value) != math.IsNaN(wanted) || math.Abs(value-wanted) > tolerance*min(math.Abs(value), math.Abs(wanted)) {
				return fmt.Errorf("%v is %v at %d, want %v", g.Metric, value, at, wanted)
			}
		}
	}
	return nil
}
