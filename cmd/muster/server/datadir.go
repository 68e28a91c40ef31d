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

// openDataDir creates the directory if it is missing, locks it, and reads or creates
// its store id.
func openDataDir(path string) (*dataDir, error) {
	if err := os.MkdirAll(path, 0o700); err != nil {
		return nil, fmt.Errorf("data folder: %w", err)
	}
	if err := checkOwner(path); err != nil {
		return nil, err
	}
	// The owner of a mounted volume may be another user, who lets this one in by its group.
	if err := os.Chmod(path, 0o700); err != nil && !errors.Is(err, fs.ErrPermission) { //nolint:gosec // a directory needs x
		return nil, fmt.Errorf("data folder: %w", err)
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

// StoreID reads the id of a store, 16 bytes in hex. If there is none, it creates one and
// makes it durable before anything is stored under it.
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
		return id, fmt.Errorf("%s does not hold a store's id: this folder was damaged; move it away and join with --replace", path)
	}
	copy(id[:], raw)
	return id, nil
}

// addresses are those that the doors are bound to. Scripts read them from
// addresses.json, for example if a port was 0.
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
