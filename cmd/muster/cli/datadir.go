package cli

import (
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"
	"golang.org/x/sys/unix"

	"github.com/muster-metrics/muster/cmd/muster/server"
)

// The data directories of a node that names none. Packages create the first one.
const (
	systemDataDir = "/var/lib/muster"
	localDataDir  = "data"
)

// dataDir returns the data directory of the node, for the server and for commands.
func dataDir(c *cli.Context) string {
	if d := c.String("data-dir"); d != "" {
		return d
	}
	return chooseDataDir(systemDataDir, localDataDir)
}

// chooseDataDir returns the directory that a node has used, and system if it has used both or
// none. So a node that began in local keeps its samples when a package creates system.
func chooseDataDir(system, local string) string {
	if hasStore(local) && !hasStore(system) || !isDir(system) {
		return local
	}
	return system
}

// isService reports whether a data directory belongs to the packages' service, which systemd has to
// start: it runs as its own user.
func isService(dir string) bool {
	return filepath.Clean(dir) == systemDataDir && isDir("/run/systemd/system")
}

// logDataDir says which directory the server uses if there are two to choose from.
func logDataDir(log *slog.Logger, system, local string) {
	if !isDir(system) || !hasStore(local) {
		return
	}
	used, ignored := system, local
	if chooseDataDir(system, local) == local {
		used, ignored = local, system
	}
	log.Warn("there are two data directories", "used", used, "ignored", ignored, "next", "name the right one with --data-dir, for the server and for commands")
}

// hasStore reports whether a node has used this data directory. One that this user may not read
// counts as unused: the user's own node cannot be there.
func hasStore(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, "store_id"))
	return err == nil
}

func isDir(path string) bool {
	st, err := os.Stat(path)
	return err == nil && st.IsDir()
}

// findSocket finds the server of a command that runs in another folder than the server. If no
// data directory is named and there is none in the usual places, that is the only server on this
// machine that this user may talk to. It returns "" if there is none, or more than one.
func findSocket(c *cli.Context) string {
	if _, err := os.Stat(dataDir(c)); c.String("data-dir") != "" || !errors.Is(err, fs.ErrNotExist) {
		return ""
	}
	return onlySocket(socketTable(), mayWrite)
}

// runningServers are the data directories of the servers on this machine that this user may talk to.
func runningServers() []string {
	var found []string
	for _, path := range sockets(socketTable(), mayWrite) {
		found = append(found, filepath.Dir(path))
	}
	return found
}

// socketTable is the system's list of sockets, on Linux.
func socketTable() string {
	table, _ := os.ReadFile("/proc/net/unix")
	return string(table)
}

func mayWrite(path string) bool { return unix.Access(path, unix.W_OK) == nil }

// onlySocket returns the socket of the only server; "" if there is none, or more than one.
func onlySocket(table string, usable func(path string) bool) string {
	if found := sockets(table, usable); len(found) == 1 {
		return found[0]
	}
	return ""
}

// sockets finds the servers' sockets in the table of /proc/net/unix, whose last column is the path. A
// socket has a row for each connection, too.
func sockets(table string, usable func(path string) bool) (found []string) {
	for row := range strings.Lines(table) {
		_, path, _ := strings.Cut(strings.TrimSuffix(row, "\n"), " /")
		path = "/" + path
		if filepath.Base(path) == server.SocketName && !slices.Contains(found, path) && usable(path) {
			found = append(found, path)
		}
	}
	slices.Sort(found)
	return found
}
