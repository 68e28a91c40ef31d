package cli

import (
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"
	"github.com/xrash/smetrics"

	"github.com/muster-metrics/muster/api/usertext"
	"github.com/muster-metrics/muster/cmd/muster/cli/fields"
)

// globalFlags returns the flags that may appear anywhere on the command line.
func globalFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "data-dir", Usage: "data directory of the node", DefaultText: "/var/lib/muster if it exists, else ./data; if only one contains node data, that one", EnvVars: []string{"MUSTER_DATA_DIR"}},
		&cli.StringFlag{Name: "server", Usage: "operator address of a node, such as https://n1:10902", DefaultText: "the socket in the data directory", EnvVars: []string{"MUSTER_SERVER"}},
		&cli.StringFlag{Name: "token-file", Usage: "file with an operator token, for --server; query, tenant export and tenant metrics also accept a tenant token", EnvVars: []string{"MUSTER_TOKEN_FILE"}},
		&cli.StringFlag{Name: "ca-file", Usage: "file with CA certificates, for --server", DefaultText: "the CA pinned by the token", EnvVars: []string{"MUSTER_CA_FILE"}},
		&cli.StringFlag{Name: "output", Aliases: []string{"o"}, Usage: "text or json; for muster query also csv", Value: "text"},
	}
}

func checkOutputFlag(c *cli.Context) error {
	switch o, isQuery := c.String("output"), typedFlagsOf(c).path == "muster query"; {
	case o == "text" || o == "json" || (o == "csv" && isQuery):
		return nil
	case isQuery:
		return usageError(fmt.Errorf("-o %q: want text, json or csv", o))
	default:
		return usageError(fmt.Errorf("-o %q: want text or json", o))
	}
}

// listOf returns the distinct values from all occurrences of a StringSliceFlag, in order.
func listOf(c *cli.Context, flag string) []string {
	return fields.Distinct(splitList(flagText(c, flag)))
}

// setVariable makes a flag such as --a.b-c also settable through the environment variable
// MUSTER_A_B_C.
func setVariable(f cli.Flag) {
	name := "MUSTER_" + strings.ToUpper(strings.NewReplacer(".", "_", "-", "_").Replace(f.Names()[0]))
	switch f := f.(type) {
	case *cli.StringFlag:
		f.EnvVars = []string{name}
	case *cli.StringSliceFlag:
		f.EnvVars = []string{name}
	case *cli.BoolFlag:
		f.EnvVars = []string{name}
	case *cli.DurationFlag:
		f.EnvVars = []string{name}
	case *cli.IntFlag:
		f.EnvVars = []string{name}
	default:
		panic(fmt.Sprintf("flag --%s: type does not support an environment variable", f.Names()[0]))
	}
}

// normalizeValue normalizes a flag value for Go's flag package, which would parse 0100 as octal and
// supports neither days nor sizes. An invalid value is returned unchanged so that it appears in the
// error message.
func normalizeValue(f cli.Flag, text string) string {
	switch f.(type) {
	case *cli.DurationFlag:
		if d, err := usertext.Duration(text); err == nil {
			return d.String()
		}
	case *cli.IntFlag, *cli.Int64Flag, *cli.UintFlag, *cli.Uint64Flag:
		if n, err := usertext.NumberOf(f.Names()[0], text); err == nil {
			return strconv.FormatInt(n, 10)
		}
	case *cli.Float64Flag:
		if n, err := usertext.Amount(text); err == nil {
			return strconv.FormatFloat(n, 'g', -1, 64)
		}
	case *cli.BoolFlag:
		if b, ok := usertext.Bool(text); ok {
			return strconv.FormatBool(b)
		}
	case *cli.StringFlag, *cli.StringSliceFlag:
		return usertext.Word(text)
	}
	return text
}

// rewriteVariables normalizes the flags' environment variables with normalizeValue.
func rewriteVariables(flags []cli.Flag, commands []*cli.Command) {
	for _, f := range flags {
		for _, name := range f.(cli.DocGenerationFlag).GetEnvVars() {
			if text := os.Getenv(name); normalizeValue(f, text) != text {
				_ = os.Setenv(name, normalizeValue(f, text))
			}
		}
	}
	for _, c := range commands {
		rewriteVariables(c.Flags, c.Subcommands)
	}
}

// unknownVariable is a MUSTER_* environment variable that matches no flag, together with the most
// similar known variable, if any.
type unknownVariable struct{ name, similar string }

// serviceLink matches the environment variables that Kubernetes sets for a Service whose name
// starts with muster.
var serviceLink = regexp.MustCompile(`_(SERVICE_HOST$|SERVICE_PORT|PORT_[0-9]+_(TCP|UDP))|_PORT=(tcp|udp)://`)

func unknownVariables(app *cli.App) (unknown []unknownVariable) {
	var known []string
	for _, f := range slices.Concat(app.Flags, app.Command("server").Flags) {
		known = append(known, f.(cli.DocGenerationFlag).GetEnvVars()...)
	}
	for _, pair := range os.Environ() {
		name, _, _ := strings.Cut(pair, "=")
		if !strings.HasPrefix(name, "MUSTER_") || slices.Contains(known, name) || serviceLink.MatchString(name) || serviceLink.MatchString(pair) {
			continue
		}
		v, distance := unknownVariable{name: name}, 6
		for _, k := range known {
			if d := smetrics.WagnerFischer(k, strings.ToUpper(name), 1, 1, 2); d < distance {
				v.similar, distance = k, d
			}
		}
		unknown = append(unknown, v)
	}
	return unknown
}

// warnUnknownVariables prints a warning for each unknown MUSTER_* environment variable. It is silent
// during shell completion, and for the server, which logs them itself.
func warnUnknownVariables(args []string, to io.Writer) {
	if slices.ContainsFunc(args, func(a string) bool { return a == "server" || strings.Contains(a, "complet") }) {
		return
	}
	for _, v := range unknownVariables(Commands()) {
		if v.similar != "" {
			v.similar = ": did you mean " + v.similar + "?"
		}
		printWarning(to, "unknown environment variable "+v.name+v.similar)
	}
}

// ValueOf describes the values that a flag accepts. It returns "" if the flag accepts any text.
func ValueOf(f cli.Flag) string {
	switch f.(type) {
	case *cli.DurationFlag:
		return "a duration such as 30s or 5m"
	case *cli.IntFlag, *cli.Int64Flag:
		return "a whole number"
	case *cli.UintFlag, *cli.Uint64Flag:
		return "a non-negative whole number"
	case *cli.Float64Flag:
		return "a number"
	case *cli.BoolFlag:
		return "true or false"
	case *cli.StringSliceFlag:
		return "a list"
	default:
		return ""
	}
}

// These patterns match the flag parsers' errors for a value of the wrong type, on the command line
// and in an environment variable.
var (
	invalidValue    = regexp.MustCompile(`^invalid (?:boolean )?value (".*") for (?:flag )?-([a-z0-9.-]+): `)
	invalidVariable = regexp.MustCompile(`^could not parse (".*") as .* value from environment variable "(.*)" for flag ([a-z0-9.-]+): `)
)

// onUsageError rewrites a flag parsing error so that it states which values the flag accepts.
func onUsageError(c *cli.Context, err error, _ bool) error {
	if match := invalidValue.FindStringSubmatch(err.Error()); match != nil && c.Command != nil {
		err = fmt.Errorf("--%s %s: want %s", match[2], match[1], ValueOf(findFlag(c.Command.Flags, match[2])))
	} else if match := invalidVariable.FindStringSubmatch(err.Error()); match != nil && c.Command != nil {
		err = fmt.Errorf("%s %s: want %s", match[2], match[1], ValueOf(findFlag(c.Command.Flags, match[3])))
	}
	return usageError(err)
}
