package layout

import (
	"errors"

	"github.com/oklog/ulid/v2"
)

// BucketError marks a shipping error that was caused by the bucket.
type BucketError struct{ Err error }

func (e BucketError) Error() string { return e.Err.Error() }

func (e BucketError) Unwrap() error { return e.Err }

// ErrRelist indicates that a block was deleted after the listing, which may lack its replacement.
var ErrRelist = errors.New("the bucket has changed since it was listed")

// InputError is the failure to read an input of a rewrite.
type InputError struct {
	Block ulid.ULID
	Err   error
}

func (e *InputError) Error() string { return e.Err.Error() }
func (e *InputError) Unwrap() error { return e.Err }
