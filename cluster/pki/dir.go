package pki

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync"

	"github.com/muster-metrics/muster/tsdb/durable"
)

// File names in a node's pki directory.
const (
	caKeyFile   = "ca.key"
	nextKeyFile = "ca.next.key"
	caFile      = "ca.pem"
	nodeKeyFile = "node.key"
	nodeFile    = "node.pem"
)

// ErrNotFound means that a file is missing from the pki directory.
var ErrNotFound = errors.New("file not found")

// Dir is a node's pki directory (mode 0700, files 0600). Each write replaces a whole file
// and is durable when it returns. Only one process may use the directory.
type Dir struct {
	path string
	// creating serializes key creation, so that concurrent callers get the same key.
	creating sync.Mutex
}

// OpenDir opens the directory and creates it if it is missing.
func OpenDir(path string) (*Dir, error) {
	if err := os.MkdirAll(path, 0o700); err != nil {
		return nil, fmt.Errorf("create pki directory: %w", err)
	}
	if err := os.Chmod(path, 0o700); err != nil { //nolint:gosec // a directory needs its x bit
		return nil, fmt.Errorf("set permissions of pki directory: %w", err)
	}
	if err := removePartialWrites(path); err != nil {
		return nil, fmt.Errorf("clean pki directory: %w", err)
	}
	return &Dir{path: path}, nil
}

// removePartialWrites removes temporary files that a crash left behind. They may hold a
// key.
func removePartialWrites(path string) error {
	left, err := filepath.Glob(filepath.Join(path, "*.tmp"))
	for _, file := range left {
		err = errors.Join(err, os.Remove(file))
	}
	return err
}

// Key returns the node's key. The first call creates it.
func (d *Dir) Key() (*Key, error) { return d.loadOrCreateKey(nodeKeyFile) }

// CA returns the CA with its key. The error wraps ErrNotFound if this node does not have
// the key.
func (d *Dir) CA() (*CA, error) {
	key, err := d.loadKey(caKeyFile)
	if err != nil {
		return nil, err
	}
	bundle, err := d.Bundle()
	if err != nil {
		return nil, err
	}
	return NewCAFrom(bundle, key)
}

// SaveCAKey stores the CA's key. It is called when this node becomes a voter.
func (d *Dir) SaveCAKey(key *Key) error { return d.saveKey(caKeyFile, key) }

// DropCAKey deletes the CA's key. It is called when this node stops being a voter.
func (d *Dir) DropCAKey() error { return errors.Join(d.remove(nextKeyFile), d.remove(caKeyFile)) }

// NextCAKey returns the key of the next CA, creating it on the first call. The key stays the same
// until ActivateNextCAKey, so this node has the right key whichever rotation attempt succeeds.
func (d *Dir) NextCAKey() (*Key, error) { return d.loadOrCreateKey(nextKeyFile) }

// ActivateNextCAKey promotes the next CA's key to the current key, once that CA is the newest in
// the bundle.
func (d *Dir) ActivateNextCAKey() error {
	key, err := d.loadKey(nextKeyFile)
	if errors.Is(err, ErrNotFound) {
		return nil
	}
	if err != nil {
		return err
	}
	bundle, err := d.Bundle()
	if err != nil {
		return err
	}
	if _, err := NewCAFrom(bundle.Newest(), key); err != nil {
		return nil //nolint:nilerr // the next CA is not the newest in the bundle yet, so there is no key to activate
	}
	if err := os.Rename(filepath.Join(d.path, nextKeyFile), filepath.Join(d.path, caKeyFile)); err != nil {
		return fmt.Errorf("activate the new CA key: %w", err)
	}
	return durable.Sync(d.path)
}

// Bundle returns the CAs that this node trusts.
func (d *Dir) Bundle() (*Bundle, error) {
	text, err := d.load(caFile)
	if err != nil {
		return nil, err
	}
	return ParseBundle(text)
}

// SaveBundle replaces the CAs that this node trusts.
func (d *Dir) SaveBundle(bundle *Bundle) error { return d.save(caFile, bundle.PEM()) }

// Credentials returns the node's credentials. The error wraps ErrNotFound if the node
// belongs to no cluster. An expired certificate is returned too, because a renewal
// presents it.
func (d *Dir) Credentials() (*Credentials, error) {
	chain, err := d.load(nodeFile)
	if err != nil {
		return nil, err
	}
	return d.credentialsWith(chain)
}

// credentialsWith combines a certificate chain with the node's stored key and CAs.
func (d *Dir) credentialsWith(chain []byte) (*Credentials, error) {
	key, err := d.loadKey(nodeKeyFile)
	if err != nil {
		return nil, err
	}
	bundle, err := d.Bundle()
	if err != nil {
		return nil, err
	}
	return NewCredentials(chain, key, bundle)
}

// SaveCertificate replaces the node's certificate with a PEM chain from CA.Grant. It first checks
// that the certificate matches the node's key and was signed by a trusted CA.
func (d *Dir) SaveCertificate(chain []byte) (*Credentials, error) {
	credentials, err := d.credentialsWith(chain)
	if err != nil {
		return nil, fmt.Errorf("save certificate: %w", err)
	}
	return credentials, d.save(nodeFile, chain)
}

// ForgetCluster deletes the certificate, the CAs and the CA's key when the node leaves the cluster.
// The node keeps its own key.
func (d *Dir) ForgetCluster() error {
	if err := errors.Join(d.remove(nodeFile), d.DropCAKey()); err != nil {
		return err
	}
	return d.remove(caFile)
}

func (d *Dir) loadKey(name string) (*Key, error) {
	text, err := d.load(name)
	if err != nil {
		return nil, err
	}
	key, err := ParseKey(text)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", filepath.Join(d.path, name), err)
	}
	return key, nil
}

func (d *Dir) loadOrCreateKey(name string) (*Key, error) {
	d.creating.Lock()
	defer d.creating.Unlock()
	key, err := d.loadKey(name)
	if !errors.Is(err, ErrNotFound) {
		return key, err
	}
	if key, err = NewKey(); err != nil {
		return nil, err
	}
	return key, d.saveKey(name, key)
}

func (d *Dir) saveKey(name string, key *Key) error {
	text, err := key.PEM()
	if err != nil {
		return err
	}
	return d.save(name, text)
}

func (d *Dir) load(name string) ([]byte, error) {
	text, err := os.ReadFile(filepath.Join(d.path, name))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("%s: %w", filepath.Join(d.path, name), ErrNotFound)
	}
	if err != nil {
		return nil, fmt.Errorf("load from pki directory: %w", err)
	}
	return text, nil
}

func (d *Dir) save(name string, text []byte) error {
	if err := durable.WriteFile(filepath.Join(d.path, name), text); err != nil {
		return fmt.Errorf("save to pki directory: %w", err)
	}
	return nil
}

func (d *Dir) remove(name string) error {
	err := os.Remove(filepath.Join(d.path, name))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("remove from pki directory: %w", err)
	}
	return durable.Sync(d.path)
}

// CopyTo copies the certificate and the CAs into another directory (mode 0700), so that an operator
// can restore them after the node has left the cluster. The CA's key is not copied, because only
// voters may hold it. Missing files are skipped.
func (d *Dir) CopyTo(dir string) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return fmt.Errorf("back up pki directory: %w", err)
	}
	for _, name := range []string{nodeFile, caFile} {
		text, err := d.load(name)
		if errors.Is(err, ErrNotFound) {
			continue
		}
		if err == nil {
			err = durable.WriteFile(filepath.Join(dir, name), text)
		}
		if err != nil {
			return fmt.Errorf("back up pki directory: %w", err)
		}
	}
	return durable.Sync(filepath.Dir(dir))
}
