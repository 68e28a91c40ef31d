package overlap

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"

	"github.com/muster-metrics/muster/ship/importer"
	"github.com/muster-metrics/muster/ship/shell"
)

// isTarget reports whether a label comes from a scrape, even if all series have the same value.
func isTarget(name string) bool {
	return slices.Contains([]string{model.MetricNameLabel, model.JobLabel, model.InstanceLabel, model.BucketLabel, model.QuantileLabel}, name)
}

// isPlace reports whether a label usually distinguishes servers with different targets.
func isPlace(name string) bool {
	return slices.Contains([]string{"cluster", "site", "region", "zone", "dc", "datacenter", "env", "environment", importer.CortexTenantLabel}, name)
}

// isReplica reports whether a label usually distinguishes servers with the same data.
func (c *Check) isReplica(name string) bool {
	return name == c.HA.ReplicaLabel || strings.HasSuffix(strings.Trim(name, "_"), "replica")
}

// differences returns the sorted names of the labels that differ, or that only one set has.
func differences(a, b labels.Labels) (names []string) {
	add := func(l labels.Label) {
		if a.Get(l.Name) != b.Get(l.Name) {
			names = append(names, l.Name)
		}
	}
	a.Range(add)
	b.Range(add)
	slices.Sort(names)
	return slices.Compact(names)
}

// judgeWithin reports two series of one block that get the same labels.
func (c *comparison) judgeWithin(p *probe, m match) {
	if !m.overlaps() {
		return
	}
	names := c.addedAndStored()
	if len(names) > 0 {
		c.count(p, Merged, m, "some series already have an added label: omit it with "+labelFlags(names, labels.EmptyLabels()))
	}
	if c.block.HasRules() {
		c.count(p, Merged, m, mergedByRulesAdvice)
	}
	if c.block.MayMerge() {
		name := c.block.RemovedLabel()
		c.count(p, Merged, m, "series with and without the label "+name+" go to this tenant: import only the former with --match "+shell.Word("{"+name+`!=""}`))
	}
}

// judgeSame reports a series that another source has with the same labels.
func (c *comparison) judgeSame(p *probe, m match) {
	if c.HA.Omitted && c.HA.hasGroup(p.labels) && (m.block == nil || c.HA.arePair(c.block, m.block)) {
		return // Pair leaves the samples out
	}
	if c.FillsGaps && m.block == nil {
		return
	}
	var lost []string // the external labels that told the series apart
	if m.block != nil {
		lost = differences(labels.FromMap(c.block.Thanos.Labels), labels.FromMap(m.block.Thanos.Labels))
	}
	distinct := slices.DeleteFunc(slices.Clone(lost), func(name string) bool { return c.isReplica(name) || c.block.IsInternal(name) })
	switch {
	case slices.Contains(lost, importer.CortexTenantLabel) && c.block.SourceTenant() != "" && m.block.SourceTenant() != "":
		c.count(p, Merged, m, "import one tenant at a time, with --source-tenant "+shell.Word(c.block.SourceTenant()))
	case len(distinct) > 0 && (!m.isCopy() || !m.varies && slices.ContainsFunc(distinct, isPlace)):
		c.count(p, Merged, m, "keep the blocks' external labels: remove "+labelFlags(distinct, c.block.Added))
	case m.block != nil && len(lost) == 0 && p.isRelabelled() && !m.isCopy():
		c.count(p, Merged, m, mergedByRulesAdvice)
	case m.conflicting > 0:
		c.count(p, Conflict, m, c.pairAdvice(p, m, false))
	case m.between > 0:
		c.count(p, Interleaved, m, c.pairAdvice(p, m, true))
	}
}

// pairAdvice says how to import one server of a pair. It returns "" if nothing suggests a pair.
func (c *comparison) pairAdvice(p *probe, m match, likely bool) string {
	replica := ""
	for _, name := range slices.Sorted(maps.Keys(c.block.Thanos.Labels)) {
		if c.isReplica(name) && !c.block.IsInternal(name) {
			replica = name
		}
	}
	if replica == "" && likely {
		replica = c.HA.ReplicaLabel
	}
	if replica == "" {
		return ""
	}
	flag := labelFlags([]string{replica}, labels.EmptyLabels())
	if replica == c.HA.ReplicaLabel && c.HA.hasGroup(p.labels) {
		return "for a pair of servers, import with " + flag
	}
	command := "muster tenant set " + shell.Word(c.TenantID) + " --ha --ha-replica-label " + shell.Word(replica)
	group := slices.Sorted(maps.Keys(labels.NewBuilder(c.block.Added).Del(replica).Labels().Map()))
	switch {
	case c.HA.hasGroup(p.labels):
	case len(group) > 0:
		command += " --ha-cluster-labels " + shell.Word(strings.Join(group, ","))
	case m.block == nil:
		return "" // a pair needs a cluster label, which would double the tenant's series
	default:
		command += " --ha-cluster-labels cluster"
		flag += " --label cluster=NAME"
	}
	return fmt.Sprintf("for a pair of servers, run `%s`, which also applies to writes, and import with %s", command, flag)
}

// maxDoubles limits the differences in labels that are tracked for one block.
const maxDoubles = 256

// A double collects the matches whose labels differ from their probes' in the same way.
type double struct {
	names   []string
	probe   probe // of the example, without samples
	example match
	probes  map[uint64]bool // by hash: whether the match has the same samples
	varies  bool
	times   span
}

func (c *comparison) addDouble(p *probe, m match) {
	names := differences(p.labels, m.labels)
	key := fmt.Sprint(m.block == nil, labelFlags(names, m.labels))
	d := c.doubles[key]
	if d == nil {
		if len(c.doubles) == maxDoubles {
			return
		}
		d = &double{names: names, probe: probe{labels: p.labels}, example: m, probes: map[uint64]bool{}, times: m.times}
		c.doubles[key] = d
	}
	hash := p.labels.Hash()
	d.probes[hash] = d.probes[hash] || m.isCopy()
	d.varies = d.varies || m.isCopy() && m.varies
	d.times = union(d.times, m.times)
}

// areCopies reports whether nearly all matches have their probes' samples.
func (d *double) areCopies() bool {
	copies := 0
	for _, isCopy := range d.probes {
		if isCopy {
			copies++
		}
	}
	return copies*10 >= len(d.probes)*9
}

// isDoubled tells two copies of the same data from different data with similar labels.
func (c *comparison) isDoubled(d *double) bool {
	every := func(is func(string) bool) bool {
		return !slices.ContainsFunc(d.names, func(name string) bool { return !is(name) })
	}
	isAdded := c.block.Added.Has
	isMissing := func(name string) bool { return !d.probe.labels.Has(name) }
	isExtra := func(name string) bool { return !d.example.labels.Has(name) }
	isForeign := func(name string) bool { return isMissing(name) && !c.survey.names[name] && !isTarget(name) }
	switch {
	case every(func(name string) bool {
		return c.isReplica(name) && (isAdded(name) || isExtra(name) || isForeign(name))
	}):
		return true
	case every(func(name string) bool { return isForeign(name) || isExtra(name) }):
		return d.areCopies() || (every(isForeign) || every(isExtra)) && len(d.probes)*2 > c.probes
	case !d.areCopies():
		return false
	case d.varies:
		return every(func(name string) bool { return isAdded(name) || isMissing(name) || c.survey.isConstant(name) })
	}
	return every(func(name string) bool { return isAdded(name) && !isPlace(name) }) // two places can have the same constant
}

func (c *comparison) reportDoubles() {
	inTenant, inBlocks := map[uint64]bool{}, map[uint64]bool{}
	for _, copies := range []bool{true, false} { // the labels of an exact copy are the best advice
		for _, key := range slices.Sorted(maps.Keys(c.doubles)) {
			d := c.doubles[key]
			if d.areCopies() != copies || !c.isDoubled(d) {
				continue
			}
			d.example.times = d.times
			advice := c.doubleAdvice(d)
			counted := inBlocks
			if d.example.block == nil {
				counted = inTenant
			}
			for hash := range d.probes {
				if !counted[hash] {
					c.finding(&d.probe, Doubled, d.example, advice).add(hash)
				}
				counted[hash] = true
			}
		}
	}
}

// doubleAdvice returns the flags that give both series the same labels, or "" if there are none.
func (c *comparison) doubleAdvice(d *double) string {
	want := labels.NewBuilder(d.example.labels)
	for _, name := range d.names {
		if name == c.block.RemovedLabel() {
			return "" // the import would remove the label again
		}
		if d.example.block != nil && d.example.block.Added.Has(name) {
			want.Del(name)
		}
		if d.probe.labels.Get(name) != c.block.Added.Get(name) || !importer.IsImportLabel(name, want.Get(name)) {
			return "" // --label does not change a series' own labels
		}
	}
	pair := c.pairAdvice(&d.probe, d.example, false)
	if pair != "" && !d.areCopies() && len(d.names) == 1 && c.isReplica(d.names[0]) {
		return pair
	}
	advice := "import with " + labelFlags(d.names, want.Labels())
	if !d.areCopies() && !slices.ContainsFunc(d.names, d.example.labels.Has) { // as after the advice for a conflict
		return "their samples differ, so ignore this if they measure different things; otherwise " + advice
	}
	return advice
}
