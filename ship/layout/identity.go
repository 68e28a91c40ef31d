package layout

import (
	"context"
	"fmt"

	"github.com/thanos-io/objstore"
)

const (
	// IdentityPrefix is the prefix of the marker objects, <ULID>.txt, that identify a bucket. The
	// first node that finds no marker creates one. Object stores have no portable create-if-absent
	// operation, so nodes that start together may create several markers; the oldest is the
	// bucket's ID.
	IdentityPrefix = "muster/identity/"
	// MarkerSuffix ends the name of a marker object.
	MarkerSuffix = ".txt"
	// MarkerText is the content of a marker object.
	MarkerText = "muster recognizes its bucket by this object. Do not delete it.\n"
)

// HasMarker reports whether a bucket has the marker object with the given ID.
func HasMarker(ctx context.Context, b objstore.Bucket, id string) (bool, error) {
	found, err := b.Exists(ctx, IdentityPrefix+id+MarkerSuffix)
	if err != nil {
		return false, fmt.Errorf("read %s: %w", IdentityPrefix, err)
	}
	return found, nil
}
