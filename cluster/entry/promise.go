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

// Promise binds a node without a cluster to the one that creates it, the founder: the node
// creates none itself and promises nothing to others. It ends when the node joins a cluster,
// when the founder has given way to another one, or when an operator gives the founder up. A
// founder binds itself first. So of several nodes without a cluster at most one creates one.
type Promise struct {
	Founder string `json:"founder"` // its node name
	Store   string `json:"store"`   // id of its data directory, hex
	Address string `json:"address"` // of its member door
}

// ErrPromised means that this node waits for the cluster of another node, the founder.
var ErrPromised = errors.New("this node waits for its cluster to be created")

// Promise is what this node has promised; nil: nothing.
func (f *Formation) Promise() *Promise { return f.promise.Load() }

// SetPromise replaces a promise, which the caller has got from Promise, and is durable when
// it returns. nil gives it up. It wraps ErrExists if the node belongs to a cluster, and
// ErrPromised if the promise has changed meanwhile.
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

// checkPromise fails unless held is what this node has promised.
func (f *Formation) checkPromise(held *Promise) error {
	p := f.promise.Load()
	if p == held {
		return nil
	}
	if p == nil {
		return fmt.Errorf("%w: that has changed", ErrPromised)
	}
	if p.Store == hex.EncodeToString(f.StoreID[:]) {
		return fmt.Errorf("%w: it creates the cluster itself as soon as all others agree, and `muster cluster status` says what is missing. To create one without them, run `muster cluster forget-founder` first", ErrPromised)
	}
	return fmt.Errorf("%w: %s at %s. If %s is lost for good, run `muster cluster forget-founder` first", ErrPromised, state.Quote(p.Founder), p.Address, state.Quote(p.Founder))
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
		return fmt.Errorf("save which node creates the cluster: %w", err)
	}
	f.promise.Store(p)
	return nil
}

// loadPromise reads what this node promised before it was stopped.
func (f *Formation) loadPromise() error {
	p := &Promise{}
	err := durable.ReadJSON(f.promisePath(), p)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("read which node creates the cluster: %s: %w", f.promisePath(), err)
	}
	f.promise.Store(p)
	return nil
}
