package coverage

import (
	"math"
	"testing"

	"github.com/muster-metrics/muster/ring"
)

func TestReadTolerance(t *testing.T) {
	for name, c := range map[string]struct {
		replicas []ring.Set
		need     int
		want     int
	}{
		"three nodes":                 {[]ring.Set{ring.SetOf(1), ring.SetOf(2), ring.SetOf(3)}, 2, 1},
		"one of them away":            {[]ring.Set{ring.SetOf(1), {}, ring.SetOf(3)}, 2, 0},
		"two of them away":            {[]ring.Set{ring.SetOf(1), {}, {}}, 2, -1},
		"two copies on one node":      {[]ring.Set{ring.SetOf(1), ring.SetOf(1), ring.SetOf(3)}, 2, 0},
		"one of them with a spare":    {[]ring.Set{ring.SetOf(1), ring.SetOf(1, 2), ring.SetOf(3)}, 2, 1},
		"two copies, one may lack":    {[]ring.Set{ring.SetOf(1), ring.SetOf(2)}, 2, 0},
		"five nodes":                  {[]ring.Set{ring.SetOf(1), ring.SetOf(2), ring.SetOf(3), ring.SetOf(4), ring.SetOf(5)}, 3, 2},
		"nothing was acknowledged":    {[]ring.Set{ring.SetOf(1)}, 0, math.MaxInt},
		"all copies on the same node": {[]ring.Set{ring.SetOf(4), ring.SetOf(4), ring.SetOf(4)}, 2, 0},
	} {
		if got := readTolerance(c.replicas, c.need); got != c.want {
			t.Errorf("%s: %d may fail, want %d", name, got, c.want)
		}
	}
}
