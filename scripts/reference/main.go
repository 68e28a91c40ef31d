// Command reference generates docs/reference.md from the program's own definitions: all commands
// with their flags, the cluster settings and the tenant fields.
package main

import (
	"bytes"
	"cmp"
	"fmt"
	"log"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/common/model"
	urfave "github.com/urfave/cli/v2"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/cmd/muster/cli"
)

const introduction = `<!-- Written by make generate: change the program instead. -->

# Reference

[Global flags](#global-flags) · [Settings](#settings) · [Fields of a tenant](#fields-of-a-tenant)%s

Flags may stand anywhere on the command line. Those of ` + "`muster server`" + ` configure one node. What holds for the whole cluster is a [setting](#settings).

Values are the same everywhere. A duration has its unit: ` + "`30s`, `1h30m`, `15d`, `2w` or `1y`" + `. A size is ` + "`32MiB`, `32Mi`, `32MB` or `33554432`" + `. A number may be ` + "`10000`, `10_000` or `10k`" + `, and leading zeros mean nothing.
`

func main() {
	log.SetFlags(0)
	text, err := reference()
	if err == nil {
		err = os.WriteFile("docs/reference.md", text, 0o644) //nolint:gosec // a document
	}
	if err != nil {
		log.Fatal(err)
	}
}

// page is a buffer for the generated document.
type page struct {
	bytes.Buffer

	shared []urfave.Flag // flags that many commands have, which are described only once
}

func (p *page) printf(format string, args ...any) { fmt.Fprintf(p, format, args...) }

func reference() ([]byte, error) {
	app := cli.Commands()
	p := &page{shared: sharedFlags(app.Commands)}
	links := ""
	for _, c := range app.Commands {
		links += fmt.Sprintf(" · [%s](#muster-%s)", c.Name, c.Name)
	}
	p.printf(introduction, links)
	p.printf("\n## Global flags\n\nThey say which node a command talks to, and how it prints the answer.\n")
	p.flags(app.Flags)
	p.printf("\nMost commands that change something also have these:\n")
	p.flags(p.shared)
	if err := p.fields(); err != nil {
		return nil, err
	}
	for _, c := range app.Commands {
		p.command("##", "muster", c)
	}
	return p.Bytes(), nil
}

// sharedFlags returns the flags that at least ten commands have.
func sharedFlags(commands []*urfave.Command) []urfave.Flag {
	var shared []urfave.Flag
	uses := map[string]int{}
	var count func([]*urfave.Command)
	count = func(commands []*urfave.Command) {
		for _, c := range commands {
			for _, f := range c.Flags {
				if uses[f.String()]++; uses[f.String()] == 10 {
					shared = append(shared, f)
				}
			}
			count(c.Subcommands)
		}
	}
	count(commands)
	return shared
}

// command writes the documentation of a command and its subcommands.
func (p *page) command(heading, parent string, c *urfave.Command) {
	if c.Hidden {
		return
	}
	path := parent + " " + c.Name
	p.printf("\n%s %s\n\n", heading, path)
	if c.Action != nil && c.ArgsUsage != "" {
		p.printf("`%s %s`\n\n", path, c.ArgsUsage)
	}
	p.printf("%s.\n", strings.ToUpper(c.Usage[:1])+c.Usage[1:])
	p.description(c.Description)
	var own []urfave.Flag
	var shared []string
	setsFields := false
	for _, f := range c.Flags {
		switch {
		case slices.ContainsFunc(p.shared, func(s urfave.Flag) bool { return s.String() == f.String() }):
			shared = append(shared, "`--"+f.Names()[0]+"`")
		case isTenantFlag(f):
			setsFields = true
		default:
			own = append(own, f)
		}
	}
	if setsFields {
		p.printf("\nIt has a flag for each [field of a tenant](#fields-of-a-tenant).\n")
	}
	if len(own) > 0 {
		p.flags(own)
	}
	if len(shared) > 0 {
		p.printf("\nAlso %s ([global flags](#global-flags)).\n", strings.Join(shared, ", "))
	}
	for _, below := range c.Subcommands {
		p.command(heading+"#", path, below)
	}
}

// description writes a command's description as a paragraph, with indented lines as a code block.
func (p *page) description(text string) {
	if text == "" {
		return
	}
	wasCode := false
	for line := range strings.Lines("\n" + text) {
		code, isCode := strings.CutPrefix(line, "   ")
		if isCode && !wasCode {
			p.printf("\n")
		}
		if isCode {
			line = "    " + code
		}
		wasCode = isCode
		p.printf("%s", line)
	}
	p.printf("\n")
}

// isTenantFlag reports whether a flag sets a tenant field.
func isTenantFlag(flag urfave.Flag) bool {
	return slices.ContainsFunc(admin.TenantFields(), func(f admin.Field) bool {
		return !f.ReadOnly && flag.Names()[0] == cli.TenantFlag(f) && strings.Contains(documented(flag).GetUsage(), f.Description)
	})
}

func (p *page) flags(flags []urfave.Flag) {
	hasVariables := slices.ContainsFunc(flags, func(f urfave.Flag) bool { return len(documented(f).GetEnvVars()) > 0 })
	heading := []string{"flag", "value", "default", "meaning"}
	if hasVariables {
		heading = append(heading, "variable")
	}
	p.row(heading, true)
	for _, f := range flags {
		var names []string
		for _, name := range f.Names() {
			names = append(names, "`"+strings.Repeat("-", min(len(name), 2))+name+"`")
		}
		value, _, _ := strings.Cut(strings.TrimPrefix(cmp.Or(cli.ValueOf(f), "text"), "a "), " such as")
		if !documented(f).TakesValue() {
			value = "none"
		}
		row := []string{strings.Join(names, ", "), value, defaultOf(f), documented(f).GetUsage()}
		if hasVariables {
			row = append(row, code(strings.Join(documented(f).GetEnvVars(), ", ")))
		}
		p.row(row, false)
	}
}

func documented(f urfave.Flag) urfave.DocGenerationFlag { return f.(urfave.DocGenerationFlag) }

// defaultOf returns a flag's default: a value as code, or words that describe it.
func defaultOf(f urfave.Flag) string {
	text, value := documented(f).GetDefaultText(), documented(f).GetValue()
	switch {
	case !documented(f).TakesValue():
		return ""
	case text != value && text != strconv.Quote(value):
		return text
	case slices.Contains([]string{"", "0", "0s"}, value):
		return ""
	}
	if d, err := time.ParseDuration(value); err == nil {
		value = model.Duration(d).String()
	}
	return code(value)
}

// fields writes the tables of cluster settings and tenant fields.
func (p *page) fields() error {
	defaults, err := admin.DefaultSettings()
	if err != nil {
		return err
	}
	const tenantDefaults = "tenant_defaults."
	p.printf("\n## Settings\n\nThey hold for the whole cluster. Change them with `muster settings set FIELD=VALUE`. The defaults are those of a new cluster.\n")
	p.row([]string{"setting", "value", "default", "meaning"}, true)
	for _, f := range admin.SettingsFields() {
		if !f.ReadOnly && !strings.HasPrefix(f.Path, tenantDefaults) {
			p.row([]string{code(f.Path), valueOf(f), code(defaults[f.Path]), f.Description}, false)
		}
	}
	p.printf("\n`%s` with a field of a tenant, such as `%sretention`, is the value for tenants that do not set the field.\n", tenantDefaults, tenantDefaults)
	p.printf("\n## Fields of a tenant\n\nSet them with the flags of `muster tenant create` and `muster tenant set`, or in a file for `muster tenant apply`.\n")
	p.row([]string{"field", "flag", "value", "default", "meaning"}, true)
	for _, f := range admin.TenantFields() {
		flag := code("--" + cli.TenantFlag(f))
		if f.Path == "id" {
			flag = "" // The ID is a positional argument.
		}
		if !f.ReadOnly {
			p.row([]string{code(f.Path), flag, valueOf(f), code(cmp.Or(f.Default, defaults[tenantDefaults+f.Path])), f.Description}, false)
		}
	}
	return nil
}

// valueOf describes the values that a field accepts.
func valueOf(f admin.Field) string {
	switch {
	case f.Values != nil:
		var values []string
		for _, v := range f.Values {
			if v != "" {
				values = append(values, code(v))
			}
		}
		return strings.Join(values, ", ")
	case f.Minimum != nil:
		return fmt.Sprintf("%s from %d", f.Type, *f.Minimum)
	default:
		return string(f.Type)
	}
}

func code(text string) string {
	if text == "" {
		return ""
	}
	return "`" + text + "`"
}

// row writes a table row, or the table's header if heading is true.
func (p *page) row(cells []string, heading bool) {
	for i := range cells {
		cells[i] = strings.NewReplacer("|", `\|`, " __replica__", " `__replica__`").Replace(cells[i])
	}
	if heading {
		p.printf("\n| %s |\n|%s\n", strings.Join(cells, " | "), strings.Repeat("---|", len(cells)))
		return
	}
	p.printf("| %s |\n", strings.Join(cells, " | "))
}
