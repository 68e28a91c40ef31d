package cli

import (
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"strings"
	"syscall"

	"github.com/urfave/cli/v2"

	"github.com/muster-metrics/muster/cmd/muster/cli/display"
)

// secretCommands print a token, the cluster secret or an address that admits a browser to stdout.
var secretCommands = []string{"cluster init", "console", "demo", "secret new", "tenant token create", "tenant token rotate", "token create"}

// protectSecretOutput makes a redirected stdout private if the command prints a secret. It runs before the
// command, so that no secret is created that cannot be printed.
func protectSecretOutput(c *cli.Context) error {
	if !slices.Contains(secretCommands, strings.TrimPrefix(typedFlagsOf(c).path, "muster ")) || c.Bool("dry-run") {
		return nil
	}
	if err := makePrivate(display.Raw(c.App.Writer)); err != nil {
		return &failure{
			Code: exitFailed, cause: err,
			Text: fmt.Sprintf("this command prints a secret, and its output file cannot be made private: %v", err),
			Next: "run `umask 077`, and redirect the output to a new file",
		}
	}
	return nil
}

// outputFile is the part of os.File that makePrivate needs.
type outputFile interface {
	Stat() (fs.FileInfo, error)
	Chmod(mode fs.FileMode) error
}

// makePrivate removes other users' permissions if w is a regular file. A file that was prepared for a group other than
// the process's own, such as root:prometheus with mode 640, stays as it is, because its reader would lose access.
func makePrivate(w io.Writer) error {
	f, isFile := w.(outputFile)
	if !isFile {
		return nil
	}
	info, err := f.Stat()
	if err != nil {
		return err
	}
	unwanted := fs.FileMode(0o077)
	if stat, ok := info.Sys().(*syscall.Stat_t); ok && int(stat.Gid) != os.Getegid() {
		unwanted = 0o007
	}
	if !info.Mode().IsRegular() || info.Mode()&unwanted == 0 {
		return nil
	}
	return f.Chmod(info.Mode() &^ 0o077)
}
