package account

import (
	"testing"
	"time"
)

func TestTotalsCountWritesByTheirTime(t *testing.T) {
	var c totals
	bounds := WriteBounds()
	for k, b := range bounds {
		c.answered(time.Duration(b * float64(time.Second)))   // a duration equal to a bound falls into that bucket
		c.answered(time.Duration(b*float64(time.Second)) + 1) // one nanosecond more falls into the next bucket
		if got := c.writes[k].Load(); k > 0 && got != 2 || k == 0 && got != 1 {
			t.Errorf("%d writes of at most %vs", got, b)
		}
	}
	if got := c.writes[len(bounds)].Load(); got != 1 {
		t.Errorf("%d slower writes", got)
	}
}
