package server

import (
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/muster-metrics/muster/tsdb/durable"
)

// dataDir is a node's data directory, locked while it is open.
type dataDir struct {
	path    string
	lock    *os.File
	StoreID [16]byte
}

// openDataDir creates the directory if it is missing, locks it, and reads or creates its store ID.
func openDataDir(path string) (*dataDir, error) {
	if err := os.MkdirAll(path, 0o700); err != nil {
		return nil, fmt.Errorf("data directory: %w", err)
	}
	if err := checkOwner(path); err != nil {
		return nil, err
	}
	// Ignore permission errors: a mounted volume may belong to another user and grant access
	// through its group.
	if err := os.Chmod(path, 0o700); err != nil && !errors.Is(err, fs.ErrPermission) { //nolint:gosec // a directory needs the execute bit
		return nil, fmt.Errorf("data directory: %w", err)
	}
	lock, err := lockDataDir(path)
	if err != nil {
		return nil, err
	}
	d := &dataDir{path: path, lock: lock}
	if d.StoreID, err = StoreID(filepath.Join(path, "store_id")); err != nil {
		d.Close()
		return nil, err
	}
	return d, nil
}

// Close unlocks the directory.
func (d *dataDir) Close() { unlockDataDir(d.lock) }

func (d *dataDir) Join(name string) string { return filepath.Join(d.path, name) }

// StoreID reads a store ID, 16 bytes in hex, from the file at path. If the file does not exist, it
// generates an ID and syncs it to disk before any data is stored under that ID.
func StoreID(path string) (id [16]byte, err error) {
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		if _, err := rand.Read(id[:]); err != nil {
			return id, err
		}
		return id, durable.WriteFile(path, fmt.Appendf(nil, "%x\n", id))
	}
	if err != nil {
		return id, err
	}
	raw, err := hex.DecodeString(strings.TrimSpace(string(text)))
	if err != nil || len(raw) != len(id) {
		return id, fmt.Errorf("%s does not contain a valid store ID: the data directory is damaged; move it aside and join with --replace", path)
	}
	copy(id[:], raw)
	return id, nil
}

// addresses lists the addresses that the node listens on. Scripts read them from addresses.json,
// for example after starting a node with port 0.
type addresses struct {
	Node  string `json:"node"`
	Write string `json:"remote_write"`
	HTTP  string `json:"http"`
	GRPC  string `json:"grpc"`
	Peer  string `json:"peer"`
	OTLP  string `json:"otlp_grpc,omitempty"`
}

func (d *dataDir) saveAddresses(a addresses) error {
	b, err := json.MarshalIndent(a, "", "  ")
	if err != nil {
		return err
	}
	return durable.WriteFile(d.Join("addresses.json"), append(b, '\n'))
}
