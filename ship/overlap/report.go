package overlap

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/muster-metrics/muster/ship/shell"
)

// Kind is a way in which an import changes the results of queries.
type Kind string

// The kinds of findings.
const (
	Doubled     Kind = "doubled"
	Merged      Kind = "merged"
	Interleaved Kind = "interleaved"
	Conflict    Kind = "conflict"
	Remaining   Kind = "remaining"
)

var effects = map[Kind]string{
	Doubled:     "would be doubled by copies with other labels in %s",
	Merged:      "would be merged with different series that overlap them in %s",
	Interleaved: "would be interleaved with overlapping samples at other timestamps in %s",
	Conflict:    "would conflict with other values at the same timestamps in %s",
	Remaining:   "would remain in %s under their old labels, beside the relabelled series",
}

const (
	// maxFindings limits the findings of one kind.
	maxFindings = 8
	// maxCounted limits the series that a finding remembers.
	maxCounted = 10_000
)

// A Finding describes the compared series that have the same problem and remedy.
type Finding struct {
	Kind Kind `json:"kind"`
	// With is "tenant" or "blocks".
	With string `json:"with"`
	// Series counts the distinct series, up to maxCounted.
	Series int `json:"series"`
	// StartMs and EndMs enclose the other series' samples within the blocks' times.
	StartMs int64 `json:"start_ms"`
	EndMs   int64 `json:"end_ms"`
	// Example is a series of Block, and Other is its counterpart in the tenant or in OtherBlock.
	Example    string `json:"example"`
	Block      string `json:"block"`
	Other      string `json:"other"`
	OtherBlock string `json:"other_block,omitempty"`
	Advice     string `json:"advice"`

	counted map[uint64]bool // by hash
}

// Report is the result of a Check.
type Report struct {
	Findings []*Finding `json:"findings"`
	// Series counts the series of the blocks that overlap with anything, and Compared those that were looked up.
	Series   int `json:"series"`
	Compared int `json:"compared_series"`
	// Sampled is true if only some series, or some of many overlapping blocks, were compared.
	Sampled bool `json:"sampled"`
	// NotCompared says what could not be read.
	NotCompared string `json:"not_compared,omitempty"`
}

// count adds a series to a finding. Without advice, Check.Report advises to avoid the times.
func (c *comparison) count(p *probe, kind Kind, m match, advice string) {
	c.finding(p, kind, m, advice).add(p.labels.Hash())
}

func (f *Finding) add(series uint64) {
	if len(f.counted) < maxCounted {
		f.counted[series] = true
	}
	f.Series = len(f.counted)
}

// finding returns the finding for a match, and extends its times.
func (c *comparison) finding(p *probe, kind Kind, m match, advice string) *Finding {
	m.times = span{Mint: max(m.times.Mint, c.block.Times().Mint), Maxt: min(m.times.Maxt, c.block.Times().Maxt)}
	with, otherBlock := "tenant", ""
	if m.block != nil {
		with, otherBlock = "blocks", m.block.ULID.String()
	}
	similar := slices.DeleteFunc(slices.Clone(c.report.Findings), func(f *Finding) bool { return f.Kind != kind || f.With != with })
	i := slices.IndexFunc(similar, func(f *Finding) bool { return f.Advice == advice })
	var f *Finding
	switch {
	case i >= 0:
		f = similar[i]
	case len(similar) == maxFindings:
		f = similar[maxFindings-1]
	default:
		f = &Finding{
			Kind: kind, With: with, StartMs: m.times.Mint, EndMs: m.times.Maxt, Advice: advice, counted: map[uint64]bool{},
			Example: p.labels.String(), Block: c.block.ULID.String(), Other: m.labels.String(), OtherBlock: otherBlock,
		}
		c.report.Findings = append(c.report.Findings, f)
	}
	f.StartMs = min(f.StartMs, m.times.Mint)
	f.EndMs = max(f.EndMs, m.times.Maxt)
	return f
}

// Report returns the result for the blocks that were added.
func (c *Check) Report() Report {
	r := c.report
	r.Findings = []*Finding{}
	for _, found := range c.report.Findings {
		f := *found
		if f.Advice == "" {
			f.Advice = c.timeAdvice(f)
		}
		r.Findings = append(r.Findings, &f)
	}
	return r
}

func (c *Check) timeAdvice(f Finding) string {
	all := c.earlier[0].Times()
	for _, b := range c.earlier {
		all = union(all, b.Times())
	}
	var flags, ways []string
	if all.Mint < f.StartMs {
		flags = append(flags, "--end "+timeText(f.StartMs-1))
	}
	if all.Maxt > f.EndMs {
		flags = append(flags, "--start "+timeText(f.EndMs+1))
	}
	if f.With == "blocks" {
		return "move one of the blocks out of the directory; if it has different series, import it separately with a label such as --label source=b"
	}
	if len(flags) > 0 {
		ways = append(ways, "import only the other times, with "+strings.Join(flags, " and then with "))
	}
	ways = append(ways, "remove the tenant's samples first, with `muster series delete` or by undoing their import")
	if f.Kind != Doubled {
		ways = append(ways, "keep different series apart with a label such as --label source=b")
	}
	return strings.Join(ways, "; or ")
}

// String returns the text of a warning.
func (f *Finding) String() string {
	example := f.Example + " of block " + f.Block
	if f.Other != f.Example {
		example += " and " + f.Other
	} else if f.OtherBlock != "" {
		example += " and"
	}
	if f.OtherBlock != "" {
		example += " of block " + f.OtherBlock
	}
	effect := fmt.Sprintf(effects[f.Kind], "the "+f.With)
	return fmt.Sprintf("%d series %s, from %s to %s, such as %s; %s", f.Series, effect, timeText(f.StartMs), timeText(f.EndMs), example, f.Advice)
}

func timeText(ms int64) string { return time.UnixMilli(ms).UTC().Format(time.RFC3339Nano) }

// labelFlags returns the flags that set the named labels to their values in a set.
func labelFlags(names []string, values labels.Labels) string {
	var flags []string
	for _, name := range names {
		value := values.Get(name)
		if strings.ContainsAny(value, ", ") {
			value = `"` + value + `"`
		}
		flags = append(flags, "--label "+shell.Word(name+"="+value))
	}
	return strings.Join(flags, " ")
}
