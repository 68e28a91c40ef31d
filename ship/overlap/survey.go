package overlap

import (
	"cmp"
	"slices"
	"strings"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
)

// A block is compared through a hundredth of its series, within these limits.
const minProbes, maxProbes = 256, 1024

// maxNames limits the label names that a survey remembers.
const maxNames = 10_000

type hashed struct {
	hash   uint64
	labels labels.Labels
}

// lowest holds the series with the lowest hashes, in order.
type lowest []hashed

func (l lowest) with(s hashed, limit int) lowest {
	if len(l) == limit && s.hash >= l[limit-1].hash {
		return l
	}
	i, _ := slices.BinarySearchFunc(l, s, func(a, b hashed) int { return cmp.Compare(a.hash, b.hash) })
	return slices.Insert(l[:min(len(l), limit-1)], i, s)
}

// A survey sees each series of a block once, and selects those to compare.
type survey struct {
	limit    int
	series   int
	names    map[string]bool
	constant []labels.Label // the labels that all series have

	metric             string
	best               hashed // of the current metric
	perMetric, overall lowest
}

func newSurvey(series uint64) *survey {
	return &survey{limit: int(min(max(series/100, minProbes), maxProbes)), names: map[string]bool{}}
}

func (s *survey) add(ls labels.Labels) {
	s.series++
	ls.Range(func(l labels.Label) {
		if s.series == 1 {
			s.constant = append(s.constant, l)
		}
		if !s.names[l.Name] && len(s.names) < maxNames {
			s.names[strings.Clone(l.Name)] = true
		}
	})
	s.constant = slices.DeleteFunc(s.constant, func(l labels.Label) bool { return ls.Get(l.Name) != l.Value })
	one, metric := hashed{labels.StableHash(ls), ls}, ls.Get(model.MetricNameLabel)
	s.overall = s.overall.with(one, s.limit)
	if metric != s.metric {
		s.endMetric()
	}
	if metric != s.metric || one.hash < s.best.hash {
		s.metric, s.best = metric, one
	}
}

func (s *survey) endMetric() {
	if s.metric != "" {
		s.perMetric = s.perMetric.with(s.best, s.limit)
	}
}

// selection returns one series of each metric, and then others, up to the limit.
func (s *survey) selection() (all []labels.Labels) {
	s.endMetric()
	seen := map[uint64]bool{}
	for _, one := range slices.Concat(s.perMetric, s.overall) {
		if !seen[one.hash] && len(all) < s.limit {
			all = append(all, one.labels)
		}
		seen[one.hash] = true
	}
	slices.SortFunc(all, labels.Compare)
	return all
}

func (s *survey) isConstant(name string) bool {
	return slices.ContainsFunc(s.constant, func(l labels.Label) bool { return l.Name == name })
}
