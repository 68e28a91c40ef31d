package testbed

import (
	"slices"
	"time"

	"github.com/muster-metrics/muster/scripts/robust/load"
)

// Period is a time range in which something ran beside the writes.
type Period struct {
	Began, Ended time.Time
}

// Periods is a list of time ranges, which may overlap.
type Periods []Period

// Split separates the writes that overlap a period from the others.
func (all Periods) Split(writes load.Answers) (during, between load.Answers) {
	for _, a := range writes {
		overlaps := slices.ContainsFunc(all, func(p Period) bool {
			return a.Began.Before(p.Ended) && a.Ended.After(p.Began)
		})
		if overlaps {
			during = append(during, a)
		} else {
			between = append(between, a)
		}
	}
	return during, between
}
