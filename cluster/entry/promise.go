package entry

import (
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/tsdb/durable"
)

// Promise commits a node without a cluster to a founder, the node that will create the cluster.
// While it holds the promise, the node neither creates a cluster nor makes a promise to another
// founder. The promise ends when the node joins a cluster, when the founder yields to another
// founder, or when an operator abandons the founder. A founder first makes the promise to itself.
// As a result, at most one node in a group creates a cluster.
type Promise struct {
	Founder string `json:"founder"` // name of the node that will create the cluster
	Store   string `json:"store"`   // hex ID of the data directory of the node that will create the cluster
	Address string `json:"address"` // member port address of the node that will create the cluster
}

// ErrPromised means that this node has committed to wait for a specific node (the founder) to
// create the cluster.
var ErrPromised = errors.New("this node is waiting for its cluster to be created")

// Promise returns this node's commitment to let a specific node (the founder) create the cluster,
// or nil.
func (f *Formation) Promise() *Promise { return f.promise.Load() }

// SetPromise durably replaces this node's commitment to let a specific node create the cluster. The
// old value must be the one that Promise returned, and a nil next value clears the commitment. The
// error wraps ErrExists if the node belongs to a cluster, and ErrPromised if the commitment has
// changed meanwhile.
func (f *Formation) SetPromise(old, next *Promise) error {
	f.Raft.Lock()
	defer f.Raft.Unlock()
	if err := f.checkNoCluster(); err != nil {
		return err
	}
	if err := f.checkPromise(old); err != nil {
		return err
	}
	return f.savePromise(next)
}

// checkPromise returns an error unless held is this node's current Promise, its agreement to let a
// specific node create the cluster.
func (f *Formation) checkPromise(held *Promise) error {
	p := f.promise.Load()
	if p == held {
		return nil
	}
	if p == nil {
		return fmt.Errorf("%w: its founder changed concurrently", ErrPromised)
	}
	if p.Store == hex.EncodeToString(f.StoreID[:]) {
		return fmt.Errorf("%w: it will create the cluster itself once all other nodes agree; `muster cluster status` shows what is missing. To create a cluster without them, run `muster cluster forget-founder` first", ErrPromised)
	}
	return fmt.Errorf("%w: the founder is %s at %s. If %s is permanently lost, run `muster cluster forget-founder` first", ErrPromised, state.Quote(p.Founder), p.Address, state.Quote(p.Founder))
}

func (f *Formation) promisePath() string { return filepath.Join(f.DataDir, "promise.json") }

func (f *Formation) savePromise(p *Promise) error {
	if p == nil {
		f.promise.Store(nil)
		if err := os.Remove(f.promisePath()); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		return durable.Sync(f.DataDir)
	}
	if err := durable.WriteJSON(f.promisePath(), p); err != nil {
		return fmt.Errorf("save the cluster's founder: %w", err)
	}
	f.promise.Store(p)
	return nil
}

// loadPromise reads from disk which node, if any, this node has agreed to let create the cluster.
func (f *Formation) loadPromise() error {
	p := &Promise{}
	err := durable.ReadJSON(f.promisePath(), p)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("read the cluster's founder from %s: %w", f.promisePath(), err)
	}
	f.promise.Store(p)
	return nil
}
