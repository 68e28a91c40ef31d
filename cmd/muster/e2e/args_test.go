package e2e

import (
	"flag"

	urfave "github.com/urfave/cli/v2"
)

// helpFlag wraps the --help flag to avoid a data race between parallel tests: urfave/cli shares one
// help flag between all apps and writes to it whenever a command starts.
type helpFlag struct{ *urfave.BoolFlag }

// Apply registers a copy of the help flag, so that the instance shared by all apps is never written
// to.
func (f helpFlag) Apply(set *flag.FlagSet) error {
	own := *f.BoolFlag
	return own.Apply(set)
}

func init() {
	urfave.HelpFlag = helpFlag{&urfave.BoolFlag{Name: "help", Aliases: []string{"h"}, Usage: "show help", DisableDefaultText: true}}
}
