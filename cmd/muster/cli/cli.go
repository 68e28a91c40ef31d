// Package cli implements the muster command line. Each command has its own file: `muster cluster
// join` is in cluster_join.go. Short commands are in the file of their group, such as token.go.
// Commands that inspect or change a cluster call a node's admin API over HTTP.
package cli

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/signal"
	"strings"
	"syscall"

	"github.com/urfave/cli/v2"
	"google.golang.org/grpc/grpclog"

	"github.com/muster-metrics/muster/cmd/muster/cli/display"
)

// version is the version of this binary. Main sets it.
var version = "dev"

// Main runs the command that the process was started with and returns its exit code.
func Main(programVersion string) int {
	version = programVersion
	// Files that the process creates are accessible only to the current user.
	syscall.Umask(0o077)
	ignoreEmptyVariables()
	warnUnknownVariables(os.Args[1:], os.Stderr)
	if os.Getenv("GRPC_GO_LOG_SEVERITY_LEVEL") == "" {
		grpclog.SetLoggerV2(grpclog.NewLoggerV2(io.Discard, io.Discard, grpcErrors{}))
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	return run(ctx, os.Args, stdio{os.Stdout, os.Stderr})
}

// ignoreEmptyVariables unsets empty MUSTER_* environment variables so that the flag defaults apply.
// Systemd units and Compose files often set variables to the empty string.
func ignoreEmptyVariables() {
	for _, pair := range ownVariables() {
		if name, value, _ := strings.Cut(pair, "="); strings.TrimSpace(value) == "" {
			_ = os.Unsetenv(name)
		}
	}
}

// Run runs one command line in this process and returns its exit code. Tests with simulated
// clusters use it.
func Run(ctx context.Context, argv []string, stdout, stderr io.Writer) int {
	return run(ctx, argv, stdio{stdout, stderr})
}

// run runs one command line and returns its exit code.
func run(ctx context.Context, argv []string, std stdio) int {
	out := &display.Terminal{To: std.out}
	std = stdio{out, &display.Terminal{To: std.err}}
	app := newApp(std)
	rewriteVariables(app.Flags, app.Commands)
	args, err := sortArgs(app, argv)
	if err == nil {
		err = releaseWarnings(app, explainInterruption(ctx, argv, app.RunContext(ctx, args)))
	} else {
		err = usageError(err)
	}
	if err == nil && out.Err != nil {
		err = &failure{Code: exitFailed, Text: fmt.Sprintf("the command succeeded, but its output could not be written: %v", out.Err), cause: out.Err}
	}
	return report(std, argv, err)
}

// Commands returns all commands and their flags, for generating documentation. The commands discard
// their output.
func Commands() *cli.App { return newApp(stdio{io.Discard, io.Discard}) }

func newApp(std stdio) *cli.App {
	app := &cli.App{
		Name:            "muster",
		Usage:           "a clustered, multi-tenant receiver for Prometheus remote write",
		Version:         version,
		HideVersion:     true,
		HideHelpCommand: true, // sortArgs rewrites `muster help X` to `muster X --help`, so no help command is needed
		Writer:          std.out,
		ErrWriter:       std.err,
		Flags:           globalFlags(),
		Before:          checkOutputFlag,
		ExitErrHandler:  func(*cli.Context, error) {}, // keep urfave/cli from printing errors and exiting; the report function handles errors
		OnUsageError:    onUsageError,
		Commands: []*cli.Command{
			serverCommand(std),
			clusterCommand(std),
			ringCommand(std),
			tenantCommand(std),
			seriesCommand(std),
			rulesCommand(std),
			tokenCommand(std),
			certCommand(std),
			secretCommand(std),
			settingsCommand(std),
			snapshotCommand(std),
			bucketCommand(std),
			queryCommand(std),
			consoleCommand(std),
			topCommand(std),
			demoCommand(std),
			healthCommand(std),
			selftestCommand(std),
			completionCommand(std),
			versionCommand(std),
		},
	}
	prepare(app.Commands)
	return app
}

const globalFlagsHint = `
GLOBAL OPTIONS:
   --data-dir, --server, --token-file, --ca-file, -o json: see muster help
`

// prepare overrides two urfave/cli defaults for every command: the "help" subcommand, which would
// shadow an argument named "help", and printing usage errors to stdout. It also adds
// beforeCommand.
func prepare(commands []*cli.Command) {
	for _, c := range commands {
		c.HideHelpCommand, c.OnUsageError, c.Before = true, onUsageError, beforeCommand
		c.CustomHelpTemplate = cli.SubcommandHelpTemplate + globalFlagsHint
		prepare(c.Subcommands)
	}
}

// beforeCommand runs before each command, and before each of the groups that contain it.
func beforeCommand(c *cli.Context) error {
	if !strings.HasSuffix(typedFlagsOf(c).path, " "+c.Command.Name) {
		return nil
	}
	warnOfFlags(c)
	return protectSecretOutput(c)
}

func versionCommand(std stdio) *cli.Command {
	return &cli.Command{
		Name:  "version",
		Usage: "print the version",
		Action: func(c *cli.Context) error {
			if wantsJSON(c) {
				return std.json(map[string]string{"version": version})
			}
			std.printf("muster %s\n", version)
			return nil
		},
	}
}
