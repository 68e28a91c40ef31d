package main

import (
	"bytes"
	"cmp"
	"fmt"
	"strings"
	"time"

	urfave "github.com/urfave/cli/v2"

	"github.com/muster-metrics/muster/cmd/muster/cli"
)

// manual returns the man pages by file name: muster.1, and one page for each top-level command and
// its subcommands, such as muster-cluster.1.
func manual(version string, date time.Time) map[string][]byte {
	app := cli.Commands()
	pages := map[string][]byte{}
	newPage := func(name, usage string) *manPage {
		p := &manPage{}
		p.printf(".TH %s 1 %s %q muster\n.SH NAME\n%s \\- %s\n", strings.ToUpper(name), date.UTC().Format(time.DateOnly), "muster "+version, name, escape(usage))
		return p
	}
	main := newPage("muster", app.Usage)
	main.printf(".SH SYNOPSIS\n.B muster\n.I command\n.RI [ options ]\n.SH COMMANDS\n")
	for _, c := range app.Commands {
		if c.Hidden {
			continue
		}
		main.printf(".TP\n.BR muster\\-%s (1)\n%s\n", c.Name, escape(c.Usage))
		p := newPage("muster-"+c.Name, c.Usage)
		p.command("muster", c)
		p.printf(".SH SEE ALSO\n.BR muster (1)\nlists the global options.\n")
		pages["muster-"+c.Name+".1"] = p.Bytes()
	}
	main.printf(".SH OPTIONS\nGlobal options can appear anywhere on the command line.\n")
	main.flags(app.Flags)
	main.printf(".SH FILES\n.TP\n.I /var/lib/muster\nthe node's samples and state\n.TP\n.I /etc/muster/muster.env\nenvironment variables that configure the service\n")
	main.printf(".TP\n.I /usr/share/muster\nalerts, dashboards, examples and the changelog\n")
	main.printf(".SH SEE ALSO\nA running node serves the manual at http://localhost:10902/docs/\n")
	pages["muster.1"] = main.Bytes()
	return pages
}

// manPage is a buffer for a page in man(7) format.
type manPage struct{ bytes.Buffer }

func (p *manPage) printf(format string, args ...any) { fmt.Fprintf(p, format, args...) }

// command writes one man page section for a CLI command and one for each of its
// subcommands.
func (p *manPage) command(parent string, c *urfave.Command) {
	if c.Hidden {
		return
	}
	path := parent + " " + c.Name
	if parent == "muster" {
		p.printf(".SH DESCRIPTION\n")
	} else {
		p.printf(".SH %q\n", strings.ToUpper(strings.TrimPrefix(path, "muster ")))
	}
	p.printf(".B %s\n%s\n.PP\n%s.\n", escape(path), escape(c.ArgsUsage), escape(strings.ToUpper(c.Usage[:1])+c.Usage[1:]))
	if c.Description != "" {
		p.printf(".PP\n.nf\n%s\n.fi\n", escape(c.Description))
	}
	p.flags(c.Flags)
	for _, below := range c.Subcommands {
		p.command(path, below)
	}
}

func (p *manPage) flags(flags []urfave.Flag) {
	for _, f := range flags {
		about := f.(urfave.DocGenerationFlag)
		var names []string
		for _, name := range f.Names() {
			names = append(names, strings.Repeat("-", min(len(name), 2))+name)
		}
		p.printf(".TP\n.B %s\n%s", escape(strings.Join(names, ", ")), escape(about.GetUsage()))
		if value := strings.Trim(cmp.Or(about.GetDefaultText(), about.GetValue()), `"`); about.TakesValue() && strings.Trim(value, "0s") != "" {
			p.printf(" (default: %s)", escape(value))
		}
		if variables := about.GetEnvVars(); len(variables) > 0 {
			p.printf("\n.br\n$%s", strings.Join(variables, ", $"))
		}
		p.printf("\n")
	}
}

// escape escapes the characters in text that roff would interpret.
func escape(text string) string {
	lines := strings.Split(strings.NewReplacer(`\`, `\e`, "-", `\-`).Replace(text), "\n")
	for i, line := range lines {
		if strings.HasPrefix(line, ".") || strings.HasPrefix(line, "'") {
			lines[i] = `\&` + line
		}
	}
	return strings.Join(lines, "\n")
}
