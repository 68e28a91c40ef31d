package reader

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/tsdb/blockdir"
)

// Query selects series of one block. As in Thanos, the block's external labels replace a series' labels of the
// same names.
type Query struct {
	Block  *catalogue.Block
	Period ring.Period
	// Matchers may be empty, which selects all series.
	Matchers []*labels.Matcher
	// Omit lists the labels that no series has in the result.
	Omit []string
	// Charge reserves memory in bytes, or releases it if the number is negative. An error ends the read.
	Charge func(bytes int64) error
	// Progress is called concurrently as the read advances. Its argument is true if the bucket has sent data.
	Progress func(fetched bool)
}

var (
	// ErrDamaged indicates that a block's objects are invalid or missing.
	ErrDamaged = errors.New("is damaged")
	// ErrMissing accompanies ErrDamaged if an object does not exist.
	ErrMissing = errors.New("does not exist")
)

// externalError wraps an error of the bucket, the node or the caller. All other errors are damage.
type externalError struct{ error }

func (e externalError) Unwrap() error { return e.error }

func external(err error) error {
	if err == nil {
		return nil
	}
	return externalError{err}
}

func isExternal(err error) bool { return errors.As(err, new(externalError)) }

// requestError wraps the error of a request to the bucket.
type requestError struct{ error }

func (e requestError) Unwrap() error { return e.error }

// IsBucketFault reports whether a read has failed because of the bucket or the block, and not the node or the caller.
func IsBucketFault(err error) bool {
	return errors.Is(err, ErrDamaged) || errors.As(err, new(requestError))
}

// read is one attempt at a query.
type read struct {
	Query
	cache      *Cache
	overflowed bool // whether an earlier attempt lacked space; the read then has private files and bridges no gaps
	index      *blockIndex
	// external holds the values that replace the series' labels. The value of an omitted label is empty.
	external map[string]string
	// inner holds the matchers of the other labels.
	inner   []*labels.Matcher
	charged int64
}

// run opens the query's block and calls step, unless the external labels do not match. It may call step again
// after an error.
func (c *Cache) run(ctx context.Context, q Query, step func(*read) error) error {
	var overflowed, retried bool
	for {
		r := &read{Query: q, cache: c, overflowed: overflowed}
		err := r.attempt(ctx, step)
		if err != nil && ctx.Err() == nil && !isExternal(err) {
			c.discard(func(k fileKey) bool { return k.id == q.Block.ID })
		}
		switch {
		case err == nil || ctx.Err() != nil: // a canceled merge of postings may end without an error
			return ctx.Err()
		case lacksSpace(err) && !overflowed:
			overflowed = true
		case isExternal(err), retried:
			return r.describe(err)
		default:
			retried = true
		}
	}
}

// describe returns the error of a read whose last attempt has failed.
func (r *read) describe(err error) error {
	if isExternal(err) {
		return fmt.Errorf("block %s cannot be read: %w", r.Block.ID, err)
	}
	return fmt.Errorf("block %s %w: %w", r.Block.ID, ErrDamaged, err)
}

func (r *read) acquire(name string) *file {
	return r.cache.acquire(fileKey{keyOf(r.Block), name, r.overflowed})
}

func (r *read) attempt(ctx context.Context, step func(*read) error) (err error) {
	c := r.cache
	if r.overflowed {
		if err := c.overflow.Acquire(ctx, 1); err != nil {
			return externalError{err}
		}
		defer c.overflow.Release(1)
	}
	f := r.acquire(blockdir.IndexName)
	defer c.release(f)
	defer r.refundTo(0)
	defer func() { // Prometheus' decoders trust the content of a record whose checksum is right
		if cause := recover(); cause != nil {
			err = fmt.Errorf("decoding failed: %v", cause)
		}
	}()
	if r.index, err = r.openIndex(ctx, f); err != nil {
		return err
	}
	r.Progress(false)
	if !r.splitMatchers() {
		return nil
	}
	return step(r)
}

// splitMatchers sets the fields external and inner, and reports whether the external labels match.
func (r *read) splitMatchers() bool {
	r.external = r.index.external.Map()
	for _, name := range r.Omit {
		r.external[name] = ""
	}
	for _, m := range r.Matchers {
		switch value, isSet := r.external[m.Name]; {
		case !isSet && m.Name != "": // the index lists all series under the empty name
			r.inner = append(r.inner, m)
		case !m.Matches(value):
			return false
		}
	}
	r.inner = slices.DeleteFunc(r.inner, func(m *labels.Matcher) bool { return m.Type == labels.MatchRegexp && m.Value == ".*" })
	return true
}

// charge reserves memory until refundTo or the end of the read.
func (r *read) charge(bytes int) error {
	if err := r.Charge(int64(bytes)); err != nil {
		return externalError{err}
	}
	r.charged += int64(bytes)
	return nil
}

func (r *read) refundTo(charged int64) {
	_ = r.Charge(charged - r.charged) // releasing memory never fails
	r.charged = charged
}
