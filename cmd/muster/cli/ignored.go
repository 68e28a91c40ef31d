package cli

import (
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/muster-metrics/muster/api/usertext"
	"github.com/muster-metrics/muster/cmd/muster/cli/display"
)

// typedFlags records the facts about a command line that urfave/cli discards. sortArgs stores it in
// the app.
type typedFlags struct {
	given    []givenFlag
	path     string   // the command, such as "muster tenant set"
	repeated []string // flags with a single value that were given more than once
	reset    []string // flags of tenant fields that have the value "default"
}

const typedFlagsKey = "typed flags"

func typedFlagsOf(c *cli.Context) typedFlags {
	t, _ := c.App.Metadata[typedFlagsKey].(typedFlags)
	return t
}

func printWarning(to io.Writer, line string) {
	fmt.Fprintf(to, "warning: %s\n", display.Visible(line, ""))
}

const heldWarningsKey = "held warnings"

// warn prints warnings about the user's input to stderr. With -o json it holds them until the
// command ends, because stderr must be one JSON document if the command fails.
func warn(c *cli.Context, lines ...string) {
	if wantsJSON(c) {
		held, _ := c.App.Metadata[heldWarningsKey].([]string)
		c.App.Metadata[heldWarningsKey] = append(held, lines...)
		return
	}
	for _, line := range lines {
		printWarning(c.App.ErrWriter, line)
	}
}

// releaseWarnings adds the held warnings to a command's error, or prints them if no error will be
// printed.
func releaseWarnings(app *cli.App, err error) error {
	held, _ := app.Metadata[heldWarningsKey].([]string)
	if len(held) > 0 && err != nil && !errors.As(err, new(exitError)) {
		f := &failure{Code: exitFailed, Text: err.Error(), cause: err}
		errors.As(err, &f)
		f.Warnings = held
		return f
	}
	for _, line := range held {
		printWarning(app.ErrWriter, line)
	}
	return err
}

// warnOfRepeatedKey warns that a KEY=VALUE argument replaces an earlier value of the same key.
func warnOfRepeatedKey(c *cli.Context, key string) {
	warn(c, key+" was given more than once: only the last value is used")
}

// warnOfFlags warns of ignored flags and suspect durations before each command. The server logs the warnings instead.
func warnOfFlags(c *cli.Context) {
	if typedFlagsOf(c).path != "muster server" {
		warn(c, ignoredFlags(c)...)
		warn(c, durationWarnings(c)...)
	}
}

// ignoredFlags describes each flag whose value the command does not use. It omits the values,
// which may be secrets.
func ignoredFlags(c *cli.Context) (lines []string) {
	typed := typedFlagsOf(c)
	for _, name := range typed.repeated {
		lines = append(lines, fmt.Sprintf("--%s takes one value and was given more than once: only the last value is used", name))
	}
	ignore := func(when bool, reason string, flags ...string) {
		for _, name := range flags {
			if when && isGiven(c, name) {
				lines = append(lines, fmt.Sprintf("--%s is ignored %s", name, reason))
			}
		}
	}
	command := strings.TrimPrefix(typed.path, "muster ")
	offline, remote := slices.Contains(offlineCommands, command), c.String("server") != ""
	ignore(offline, "because "+typed.path+" does not connect to a node", "server", "token-file", "ca-file")
	ignore(!offline && !remote, "without --server: the socket needs no credentials", "token-file", "ca-file")
	ignore(!offline && remote, "because --server or MUSTER_SERVER selects the node", "data-dir")
	ignore(!offline && strings.HasPrefix(c.String("server"), "http://"), "with an http:// address", "ca-file")
	switch command {
	case "server":
		ignore(wantsJSON(c), "by muster server: use --log.format", "output")
		hasGateway := len(c.StringSlice("store-gateway.address")) > 0
		hasBucket := c.String("objstore.config") != "" || c.String("objstore.config-file") != ""
		ignore(!hasGateway, "without --store-gateway.address", "store-gateway.timeout")
		ignore(!hasGateway && !hasBucket, "without a bucket", "store-gateway.all-clusters", "bucket.cache-size")
		ignore(hasGateway, "with --store-gateway.address", "bucket.cache-size")
		ignore(flagText(c, "join") == "", "without --join", "join-token-file")
		compressed, _ := bytesOf(c, "max-request-bytes") // ServerConfig reports invalid sizes
		decoded, _ := bytesOf(c, "max-decoded-bytes")
		ignore(compressed > decoded, "above --max-decoded-bytes, which also limits each request", "max-request-bytes")
	case "demo", "completion":
		ignore(wantsJSON(c), "because "+typed.path+" prints only text", "output")
	case "cluster init":
		ignore(c.String("from-snapshot") != "", "with --from-snapshot: the value comes from the snapshot", "slots")
	case "cluster join":
		ignore(c.String("join-token-file") != "", "with --join-token-file", "token")
	case "cluster recover":
		ignore(c.Bool("plan") && !c.Bool("as-sole-voter"), "with --plan", "confirm")
	case "cluster remove":
		ignore(c.Bool("force") || c.Bool("cancel"), "with --force or --cancel, which do not wait", "timeout")
		ignore(c.Bool("cancel"), "with --cancel", "reason")
	case "ring rebalance":
		ignore(c.Bool("no-wait") || c.Bool("cancel"), "with --no-wait or --cancel, which do not wait", "timeout")
	case "bucket import":
		ignore(c.Bool("no-wait"), "with --no-wait", "timeout")
	case "top":
		ignore(wantsJSON(c) || !isTerminal(display.Raw(c.App.Writer)), "unless the output is a table on a terminal", "interval")
	}
	return lines
}

// offlineCommands do not use the admin API.
var offlineCommands = []string{"server", "demo", "selftest", "completion", "version", "secret new", "ring simulate", "snapshot inspect"}

// isGiven reports whether a flag was set for this command. The variables of the global flags do not
// count, because a shell exports them for all commands.
func isGiven(c *cli.Context, name string) bool {
	if f, global := findFlag(c.App.Flags, name).(*cli.StringFlag); global && len(f.EnvVars) > 0 {
		return c.String(name) != "" && c.String(name) != os.Getenv(f.EnvVars[0])
	}
	return c.IsSet(name)
}

// checkParsed handles the outcome of parsing a YAML or JSON file. It explains an error. If the file
// is valid, it warns of a non-breaking space, which has then become part of a value.
func checkParsed(c *cli.Context, file string, text []byte, err error) error {
	if err != nil {
		return usageError(fmt.Errorf("%s: %w", file, usertext.Explain(text, err)))
	}
	if err := usertext.CheckPasted(text); err != nil {
		warn(c, file+": "+err.Error())
	}
	return nil
}
