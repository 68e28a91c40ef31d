package cli

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/dustin/go-humanize"
	"github.com/urfave/cli/v2"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/cmd/muster/cli/display"
	"github.com/muster-metrics/muster/ship/shell"
)

// stdio holds a command's output streams: stdout for data, and stderr for errors and progress.
type stdio struct{ out, err io.Writer }

func (s stdio) printf(format string, args ...any) { fmt.Fprintf(s.out, format, args...) }
func (s stdio) notef(format string, args ...any)  { fmt.Fprintf(s.err, format, args...) }

// json prints v as an indented JSON document.
func (s stdio) json(v any) error {
	enc := json.NewEncoder(s.out)
	enc.SetIndent("", "  ")
	return enc.Encode(v)
}

func (s stdio) table(heading []string, rows [][]string) { display.Table(s.out, heading, rows) }

// missing warns that a cluster-wide report is incomplete because some members did not
// respond.
func (s stdio) missing(members []string) {
	if len(members) > 0 {
		s.notef("incomplete results: no response from %s\n", strings.Join(members, ", "))
	}
}

func wantsJSON(c *cli.Context) bool { return c.String("output") == "json" }

// dash returns s, or "-" as the placeholder for an empty table cell.
func dash(s string) string {
	return cmp.Or(s, "-")
}

func list(names []string, none string) string {
	if len(names) == 0 {
		return none
	}
	return strings.Join(names, ", ")
}

func thousands(n int64) string {
	if n < 10_000 {
		return fmt.Sprint(n)
	}
	return fmt.Sprintf("%dk", n/1000)
}

func size(bytes int64) string {
	if bytes <= 0 {
		return "-"
	}
	return humanize.IBytes(uint64(bytes))
}

func sortedKeys[V any](m map[string]V) []string { return slices.Sorted(maps.Keys(m)) }

// onSameNode appends this invocation's connection flags to a suggested command, so that the command
// reaches the same node when pasted into the same shell. Values from environment variables are
// omitted because they apply anyway.
func onSameNode(c *cli.Context, command string) string {
	for _, f := range globalFlags() {
		if name := f.Names()[0]; name != "output" && isGiven(c, name) {
			command += " --" + name + " " + shell.Word(c.String(name))
		}
	}
	return command
}

// tenantHint suggests the command that creates the first tenant, unless a tenant already exists.
func (s stdio) tenantHint(c *cli.Context) {
	a, err := fetch[struct{ Tenants []admin.Tenant }](c, tenantsPath+"?limit=1")
	if err == nil && len(a.Tenants) == 0 {
		s.notef("Next, create a tenant: `%s`\n", onSameNode(c, "muster tenant create team-a"))
	}
}
