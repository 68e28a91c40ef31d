package tsdb

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
)

// SetTenants applies the settings of new and changed tenants, and deletes the tenant incarnations
// listed in the second argument. Only tenants that have been set are opened and served. A deleted
// tenant is closed after its last reader finishes, and its directory is then removed.
func (d *DB) SetTenants(set []Settings, gone []Key) {
	for _, s := range set {
		d.setTenant(s)
	}
	for _, k := range gone {
		d.endTenant(k)
	}
}

func (d *DB) setTenant(s Settings) {
	if !s.Valid() {
		d.cfg.Log.Error("tenant not served: its ID is not a valid file name", "tenant", s.Tenant)
		return
	}
	d.mu.Lock()
	old := d.tenants[s.Tenant]
	late := old != nil && old.key.Incarnation > s.Incarnation && !s.Restored || d.leaving[s.Key] != nil
	if d.closed || late {
		d.mu.Unlock()
		return
	}
	t := old
	if old == nil || old.key != s.Key {
		t = d.newTenant(s)
		d.tenants[s.Tenant] = t
		if old != nil {
			d.leaving[old.key] = old
		}
	}
	open := d.open.Load()
	d.mu.Unlock()
	if t == old {
		t.applySettings(s)
		return
	}
	if old != nil {
		old.retire(false)
	}
	if open && t.exists() {
		d.spawn(func() { t.replay(d.ctx) })
	}
}

func (d *DB) endTenant(k Key) {
	if !k.Valid() {
		return
	}
	d.mu.Lock()
	t := d.tenants[k.Tenant]
	switch {
	case t != nil && t.key == k:
		delete(d.tenants, k.Tenant)
	case d.leaving[k] != nil:
		t = d.leaving[k] // the tenant is already being closed
	default:
		t = d.newTenant(Settings{Key: k})
	}
	d.leaving[k] = t
	d.mu.Unlock()
	t.retire(true)
}

// retire closes a tenant that is no longer served, after its last user finishes. If remove is set,
// it also deletes the tenant's directory.
func (t *tenant) retire(remove bool) {
	d := t.d
	t.mu.Lock()
	t.gone = true
	t.broadcast()
	t.mu.Unlock()
	d.spawn(func() {
		err := t.drain(d.ctx)
		if err != nil {
			d.cfg.Log.Warn("failed to close tenant cleanly", "tenant", t.key.Tenant, "err", err)
		}
		if d.ctx.Err() != nil {
			return // the tenant may still be in use; the next start handles its directory
		}
		if remove {
			err = errors.Join(t.leaveJournal(), t.remove()) // after a failure, the next checkpoint removes the bytes
		}
		d.mu.Lock()
		delete(d.leaving, t.key)
		d.mu.Unlock()
		switch {
		case remove && err != nil:
			d.cfg.Log.Error("failed to remove tenant directory", "tenant", t.key.Tenant, "err", err)
		case remove:
			d.cfg.Log.Info("tenant removed", "tenant", t.key.Tenant, "incarnation", t.key.Incarnation)
		}
	})
}

// remove deletes the tenant's data. It renames the directory first, so that a partly deleted
// directory is never opened.
func (t *tenant) remove() error {
	t.merges.lock() // a running merge could create the directory again
	defer t.merges.unlock()
	if err := t.files.remove(); err != nil {
		return err
	}
	if exists(t.dir) {
		aside := filepath.Join(t.d.cfg.Dir, removingPrefix+t.key.String())
		if err := os.Rename(t.dir, aside); err != nil {
			return fmt.Errorf("remove %s: %w", t.key, err)
		}
		if err := os.RemoveAll(aside); err != nil {
			return fmt.Errorf("remove %s: %w", t.key, err)
		}
	}
	return t.d.state.forget(t.key)
}
