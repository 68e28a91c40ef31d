package datadir

import (
	"fmt"
	"os"
	"os/user"
	"path/filepath"
	"strconv"
	"syscall"
)

// serviceUser is the user that the systemd service of the deb and rpm packages runs as.
const serviceUser = "muster"

// checkOwner refuses to run as root in the data directory of a node that normally runs as another
// user. That user could not read the files that root creates, so the node would fail to start
// again.
func checkOwner(dir string) error {
	if os.Geteuid() != 0 {
		return nil
	}
	uid, used := ownerOf(filepath.Join(dir, "addresses.json")) // the node rewrites this file on every start, so its owner is the user that last ran the node
	if !used {
		uid, _ = ownerOf(dir)
	}
	name := uid
	if u, err := user.LookupId(uid); err == nil {
		name = u.Username
	}
	if uid == "0" || !used && name != serviceUser {
		return nil
	}
	// Create a file to see who owns it: some file systems assign all files to one user, even files
	// created by root, and then running as root is harmless.
	probe, err := os.CreateTemp(dir, "owner")
	if err != nil {
		return fmt.Errorf("data directory: %w", err)
	}
	mine, _ := ownerOf(probe.Name())
	probe.Close()
	if err := os.Remove(probe.Name()); err != nil || mine == uid {
		return err
	}
	return fmt.Errorf("data directory %s belongs to user %s, who could not read the files that root would create: run `systemctl start muster`, "+
		"or run the server as that user; to run it as root from now on, first run `chown -R root: %s`", dir, name, dir)
}

// ownerOf returns the user ID of a file's owner.
func ownerOf(path string) (uid string, exists bool) {
	if info, err := os.Stat(path); err == nil {
		if stat, ok := info.Sys().(*syscall.Stat_t); ok {
			return strconv.FormatUint(uint64(stat.Uid), 10), true
		}
	}
	return "", false
}
