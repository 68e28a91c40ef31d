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

// Rounding is the relative difference that another order of additions can cause.
const Rounding = 1e-12

// IsEmpty reports whether a response has no series or no label values. Every query of the benchmark has a result.
func IsEmpty(body []byte) bool {
	return bytes.Contains(body, []byte(`"result":[]`)) || bytes.Contains(body, []byte(`"data":[]`))
}

// Compare returns an error if two responses differ in their warnings, label values, series or points. Values may
// have a relative difference up to the tolerance. With a tolerance of zero, they must be equal in every bit.
func Compare(got, want []byte, tolerance float64) error {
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
	return CompareSeries(gotSeries, wantSeries, tolerance)
}

// CompareSeries is like Compare, for decoded responses.
func CompareSeries(got, want []fleet.Result, tolerance float64) error {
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
			if differ(value, wanted, tolerance) {
				return fmt.Errorf("%v is %v at %d, want %v", g.Metric, value, at, wanted)
			}
		}
	}
	return nil
}

func differ(a, b, tolerance float64) bool {
	if tolerance == 0 {
		return math.Float64bits(a) != math.Float64bits(b)
	}
	return math.IsNaN(a) != math.IsNaN(b) || math.Abs(a-b) > tolerance*min(math.Abs(a), math.Abs(b))
}
