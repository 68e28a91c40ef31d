package tsdb

import (
	"fmt"
	"reflect"
	"sync/atomic"
	"time"

	promtsdb "github.com/prometheus/prometheus/tsdb"
)

// The head's series index consists of maps, called stripes, over which series are spread by reference. Series
// that are created together have consecutive references and are usually written together. With few series per
// stripe, an append therefore reads memory in order; with hundreds, every sample misses the CPU cache.
const (
	minStripes = 1 << 9 // an empty TSDB takes 0.36 MiB; a stripe takes 256 bytes
	maxStripes = 1 << 17
	// seriesPerStripe is the number of entries that a Go map holds without a table.
	seriesPerStripe = 8
	// walPerSeries is the size in bytes of five hours of samples every 15 seconds. It errs on the high side,
	// because the index can grow but not shrink.
	walPerSeries = 8 << 10
)

func stripesFor(series uint64) int {
	n := minStripes
	for n < maxStripes && uint64(n)*seriesPerStripe < series {
		n *= 2
	}
	return n
}

// firstStripes returns the number of stripes for the head that is about to be opened, from the size of its WAL.
func firstStripes(dir string) int {
	files, _ := logFiles(dir, walName) // opening the TSDB reports an unreadable WAL
	var wal int64
	for _, size := range files {
		wal += max(size, 0)
	}
	return stripesFor(uint64(wal) / walPerSeries)
}

// growIndex resizes the series index if the head has outgrown it, which changes only memory. The caller holds the
// write lock. Unless all other users wait for that lock, a later append tries again.
func (t *tenant) growIndex(e *engine) {
	head := e.db.Head()
	want := stripesFor(head.NumSeries())
	if want <= e.stripes || e.loss.err() != nil {
		return
	}
	t.mu.Lock() // the engine gets no more users
	defer t.mu.Unlock()
	if e.users != 1+int(e.queued.Load()) {
		return
	}
	e.stripes = want
	began := time.Now()
	if err := restripe(head, want); err != nil {
		e.cfg.Log.Warn("failed to resize the series index", "tenant", e.key.Tenant, "err", err)
		return
	}
	e.cfg.Log.Debug("series index resized", "tenant", e.key.Tenant, "stripes", want, "took", time.Since(began))
}

// restripe replaces the series index of an unused head with a copy that has n stripes. The TSDB (v0.317.1) has
// no function for this, and reopening it would stop the tenant's writes while the WAL is replayed. If its
// private fields have changed, the head stays as it is. TestPrometheusSeriesIndex lists these fields.
func restripe(head *promtsdb.Head, n int) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("unknown layout of the head: %v", p)
		}
	}()
	index := privateField(reflect.ValueOf(head).Elem(), "series")
	old, next := index.Elem(), reflect.New(index.Type().Elem()).Elem()
	next.Set(old)
	privateField(next, "size").SetInt(int64(n))
	for _, name := range []string{"series", "hashes", "locks", "mmapReady"} {
		f := privateField(next, name)
		f.Set(reflect.MakeSlice(f.Type(), n, n))
	}
	byRef := func(index reflect.Value) func(int) reflect.Value { return privateField(index, "series").Index }
	ready, stripes := privateField(next, "mmapReady"), privateField(old, "series").Len()
	chunks, _ := byRef(old)(0).Type().Elem().Elem().FieldByName("headChunkCount")
	splitMaps(byRef(old), byRef(next), stripes, n, func(stripe int, series reflect.Value) {
		if exposed(series.Elem().Field(chunks.Index[0])).Addr().Interface().(*atomic.Uint32).Load() >= 2 {
			ready.Index(stripe).Field(0).Addr().Interface().(*atomic.Int32).Add(1)
		}
	})
	for _, name := range []string{"unique", "conflicts"} {
		from, to := privateField(old, "hashes"), privateField(next, "hashes")
		splitMaps(func(i int) reflect.Value { return privateField(from.Index(i), name) },
			func(i int) reflect.Value { return privateField(to.Index(i), name) }, stripes, n, func(int, reflect.Value) {})
	}
	index.Set(next.Addr())
	return nil
}

// splitMaps copies the entries of m maps to n maps, by the low bits of their keys, and calls visit for each. A
// nil map stays nil. The new maps are allocated in order, so that neighboring stripes share memory pages.
func splitMaps(from, to func(int) reflect.Value, m, n int, visit func(stripe int, value reflect.Value)) {
	kind := from(0).Type()
	key, value, made := reflect.New(kind.Key()).Elem(), reflect.New(kind.Elem()).Elem(), make([]reflect.Value, n)
	for i := range made {
		if !from(i % m).IsNil() {
			made[i] = reflect.MakeMap(kind)
			made[i].SetMapIndex(key, value) // a map allocates its entries on first use
			made[i].Clear()
			to(i).Set(made[i])
		}
	}
	for i := range m {
		for entries := from(i).MapRange(); entries.Next(); {
			key.SetIterKey(entries)
			value.SetIterValue(entries)
			stripe := int(key.Uint() % uint64(n))
			made[stripe].SetMapIndex(key, value)
			visit(stripe, value)
		}
	}
}

func privateField(v reflect.Value, name string) reflect.Value { return exposed(v.FieldByName(name)) }

// exposed makes an unexported field readable and settable.
func exposed(field reflect.Value) reflect.Value {
	return reflect.NewAt(field.Type(), field.Addr().UnsafePointer()).Elem()
}
