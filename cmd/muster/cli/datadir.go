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

// Default data directories, used if --data-dir is not set. The deb and rpm packages create
// systemDataDir.
const (
	systemDataDir = "/var/lib/muster"
	localDataDir  = "data"
)

// dataDir returns the node's data directory, both for the server and for client commands.
func dataDir(c *cli.Context) string {
	if d := c.String("data-dir"); d != "" {
		return d
	}
	return chooseDataDir(systemDataDir, localDataDir)
}

// chooseDataDir chooses between the system-wide and the local default data directory. It returns
// the directory that a node has already used. If both or neither have been used, it returns the
// system-wide directory, provided that it exists. A node that started in the local directory
// therefore keeps its samples when a package later creates the system-wide one.
func chooseDataDir(system, local string) string {
	if hasStore(local) && !hasStore(system) || !isDir(system) {
		return local
	}
	return system
}

// isService reports whether dir is the data directory of the packaged systemd service. That service
// runs as its own user, so it must be started through systemd.
func isService(dir string) bool {
	return filepath.Clean(dir) == systemDataDir && isDir("/run/systemd/system")
}

// logDataDir logs which data directory the server uses if both default directories are candidates.
func logDataDir(log *slog.Logger, system, local string) {
	if !isDir(system) || !hasStore(local) {
		return
	}
	used, ignored := system, local
	if chooseDataDir(system, local) == local {
		used, ignored = local, system
	}
	log.Warn("found two data directories", "used", used, "ignored", ignored, "next", "select the right one with --data-dir, for the server and for other commands")
}

// hasStore reports whether a node has used this data directory. A directory that the current user
// cannot read counts as unused, because it cannot belong to this user's node.
func hasStore(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, "store_id"))
	return err == nil
}

func isDir(path string) bool {
	st, err := os.Stat(path)
	return err == nil && st.IsDir()
}

// findSocket locates the server for a command that runs in a different working directory. If
// --data-dir is not set and no default data directory exists, it returns the socket of the only
// local server that this user can access. It returns "" if there is no such server, or more than
// one.
func findSocket(c *cli.Context) string {
	if c.String("data-dir") != "" || mayBeDataDir(dataDir(c)) {
		return ""
	}
	return onlySocket(socketTable(), mayWrite)
}

// mayBeDataDir reports whether a directory exists, and does not belong to Prometheus, whose default is also ./data.
func mayBeDataDir(dir string) bool {
	_, err := os.Stat(dir)
	ofPrometheus := isDir(filepath.Join(dir, "wal")) && !hasStore(dir)
	return !errors.Is(err, fs.ErrNotExist) && !ofPrometheus
}

// runningServers returns the data directories of the local servers that this user can access.
func runningServers() []string {
	var found []string
	for _, path := range sockets(socketTable(), mayWrite) {
		found = append(found, filepath.Dir(path))
	}
	return found
}

// socketTable returns the contents of /proc/net/unix, or "" on systems without that file.
func socketTable() string {
	table, _ := os.ReadFile("/proc/net/unix")
	return string(table)
}

func mayWrite(path string) bool { return unix.Access(path, unix.W_OK) == nil }

// onlySocket returns the socket path of the only usable server, or "" if there is not exactly one.
func onlySocket(table string, usable func(path string) bool) string {
	if found := sockets(table, usable); len(found) == 1 {
		return found[0]
	}
	return ""
}

// sockets returns the paths of the usable muster sockets, given the contents of /proc/net/unix. The
// path is the last column. Paths are deduplicated because every connection to a socket has its own
// row.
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
