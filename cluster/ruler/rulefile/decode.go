// Package rulefile decodes rule files, and bounds the cost of their templates.
package rulefile

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/rulefmt"
	"go.yaml.in/yaml/v3"
)

const (
	// MinInterval is the shortest interval of a group.
	MinInterval = 5 * time.Second

	maxExpandedBytes = 1 << 20
	// maxNameBytes limits the names of groups and alerts, which heartbeats and the errors of templates repeat.
	maxNameBytes = 512
)

// A File is a decoded rule file.
type File struct {
	Groups []rulefmt.RuleGroup
	// Positions has an entry for each group.
	Positions []Position
	Documents []*yaml.Node
	// ExpandedBytes is the size with YAML aliases expanded, and with each group's labels copied to its rules.
	ExpandedBytes int
	// IgnoredFields has the names of the file's fields of vmalert that have no effect, once each.
	IgnoredFields []string

	hasContent bool
	groupLines map[string]int
}

// A Position locates a group or a rule in the text.
type Position struct {
	Line int
	// Name is the name for messages, such as `group "node", rule 2 "Down"`.
	Name string
	// Parts holds the lines of the fields, labels and annotations, under keys such as `expr` and `label "team"`.
	Parts map[string]int
	// Rules has an entry for each rule of a group.
	Rules []Position
	// IsPartial is true if some fields of a rule could not be decoded.
	IsPartial bool
}

// Wrap adds the position to an error. If line is 0, it uses the first line of the group or rule.
func (p Position) Wrap(line int, err error) error {
	if p.Name != "" {
		err = fmt.Errorf("%s: %w", p.Name, err)
	}
	return fmt.Errorf("line %d: %w", cmp.Or(line, p.Line), err)
}

func (p Position) errorf(n *yaml.Node, format string, args ...any) error {
	return p.Wrap(n.Line, fmt.Errorf(format, args...))
}

// Decode returns the groups of all YAML documents in text. Each document is a Prometheus rule file, a Kubernetes
// PrometheusRule or a List. Decode parses neither expressions nor templates, because another release may have
// accepted the file. For the same reason, its bounds must never be lowered.
func Decode(text string) ([]rulefmt.RuleGroup, error) {
	f, err := Parse(text)
	if err != nil {
		return nil, err
	}
	return f.Groups, nil
}

// Parse is like Decode, but also returns the positions and the size. Its error joins all faults, and the file then has
// the groups that can be checked further.
func Parse(text string) (File, error) {
	f := File{groupLines: map[string]int{}, ExpandedBytes: len(text)}
	roots, err := f.documents(text)
	if err != nil {
		return File{}, err
	}
	f.Documents = roots
	var errs []error
	for _, root := range roots {
		errs = append(errs, f.addDocument(root))
	}
	return f, errors.Join(errs...)
}

// IsBlank reports whether a valid file has neither a rule nor an explicitly empty list of groups or rules. Programs
// that fail leave such files.
func IsBlank(text string) bool {
	f, err := Parse(text)
	return err == nil && !f.hasContent
}

// list is like Position.each, and counts `[]` as content.
func (f *File) list(p Position, visit func(*yaml.Node) error) func(*yaml.Node) error {
	return func(n *yaml.Node) error {
		if resolve(n).Kind == yaml.SequenceNode && len(resolve(n).Content) == 0 {
			f.hasContent = true
		}
		return p.each(visit)(n)
	}
}

func (f *File) addDocument(n *yaml.Node) error {
	var p Position
	switch kind := peek(n, "kind"); kind {
	case "":
		return f.addGroups(n)
	case "PrometheusRule":
		return p.decode(n, targets{"apiVersion": nil, "kind": nil, "metadata": nil, "status": nil, "spec": f.addGroups})
	case "List", "PrometheusRuleList":
		return p.decode(n, targets{"apiVersion": nil, "kind": nil, "metadata": nil, "items": p.each(f.addDocument)})
	default:
		return p.errorf(n, "unsupported kind %.64q: want a PrometheusRule, a List or a Prometheus rule file", kind)
	}
}

func (f *File) addGroups(n *yaml.Node) error {
	p := Position{Parts: map[string]int{}}
	return p.decode(n, targets{
		"groups":    f.list(p, f.addGroup),
		"namespace": new(string), // Mimir's field, whose value only Split uses
	})
}

func (f *File) addGroup(n *yaml.Node) error {
	var g rulefmt.RuleGroup
	var delay *model.Duration
	p := Position{Line: n.Line, Name: fmt.Sprintf("group %.100q", peek(n, "name")), Parts: map[string]int{}}
	addRule := func(n *yaml.Node) error {
		r, at, err := f.decodeRule(n, fmt.Sprintf("%s, rule %d", p.Name, len(g.Rules)+1))
		g.Rules = append(g.Rules, r)
		p.Rules = append(p.Rules, at)
		f.hasContent = true
		return err
	}
	err := f.decodeWith(vmalertGroupFields, p, n, targets{
		"name": &g.Name, "interval": &g.Interval, "query_offset": &g.QueryOffset, "limit": &g.Limit, "labels": &g.Labels, "rules": f.list(p, addRule),
		"evaluation_delay":          &delay, // Mimir's name for query_offset
		"partial_response_strategy": nil,    // Thanos' field has no effect, because rules never use partial results
	})
	g.QueryOffset = cmp.Or(g.QueryOffset, delay)
	errs := []error{err}
	switch earlier, repeated := f.groupLines[g.Name]; {
	case g.Name == "" && err != nil: // the name may be misspelled
	case g.Name == "" || len(g.Name) > maxNameBytes:
		errs = append(errs, p.errorf(n, "a group needs a name of 1 to %d bytes", maxNameBytes))
	case repeated:
		errs = append(errs, p.errorf(n, "the group in line %d has the same name: rename one group, or move it to another file", earlier))
	}
	if g.Interval != 0 && g.Interval < model.Duration(MinInterval) {
		errs = append(errs, p.Wrap(p.Parts["interval"], fmt.Errorf("interval %v: want at least %v", g.Interval, MinInterval)))
	}
	for name, value := range g.Labels {
		f.ExpandedBytes += max(len(g.Rules)-1, 0) * (len(name) + len(value) + 2*nodeBytes)
	}
	if f.ExpandedBytes > maxExpandedBytes {
		errs = append(errs, p.errorf(n, "with the group's labels on each rule, the file exceeds %d bytes: shorten the labels, or split the file", maxExpandedBytes))
		return errors.Join(errs...)
	}
	f.Groups = append(f.Groups, g)
	f.Positions = append(f.Positions, p)
	f.groupLines[g.Name] = p.Line
	return errors.Join(errs...)
}

func (f *File) decodeRule(n *yaml.Node, prefix string) (r rulefmt.Rule, p Position, err error) {
	p = Position{Line: n.Line, Name: prefix, Parts: map[string]int{}}
	if name := cmp.Or(peek(n, "alert"), peek(n, "record")); name != "" {
		p.Name += fmt.Sprintf(" %.100q", name)
	}
	err = f.decodeWith(vmalertRuleFields, p, n, targets{
		"record": &r.Record, "alert": &r.Alert, "expr": &r.Expr, "for": &r.For, "keep_firing_for": &r.KeepFiringFor,
		"labels": &r.Labels, "annotations": &r.Annotations,
	})
	if err == nil && len(r.Alert) > maxNameBytes {
		err = p.errorf(n, "the name has %d bytes, the limit is %d", len(r.Alert), maxNameBytes)
	}
	p.IsPartial = err != nil
	return r, p, err
}
