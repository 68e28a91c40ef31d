package catalogue

import (
	"context"
	"fmt"
	"strings"

	"github.com/thanos-io/objstore"

	"github.com/muster-metrics/muster/ship/bucket"
)

// ReadNewest returns the newest valid catalogue that any cluster has written to a bucket, or nil.
func ReadNewest(ctx context.Context, from objstore.Bucket) (newest *Catalogue, _ error) {
	var names []string
	err := from.Iter(ctx, objectPrefix, func(name string) error {
		if strings.HasSuffix(name, objectSuffix) {
			names = append(names, name)
		}
		return nil
	}, objstore.WithRecursiveIter())
	if err != nil {
		return nil, fmt.Errorf("list %s: %w", objectPrefix, err)
	}
	for _, name := range names {
		data, err := bucket.Read(ctx, from, name)
		if err != nil && !from.IsObjNotFoundErr(err) { // overflow objects are deleted
			return nil, fmt.Errorf("read %s: %w", name, err)
		}
		c, err := decode(data)
		if err == nil && (newest == nil || c.ListedMs > newest.ListedMs) {
			newest = c
		}
	}
	return newest, nil
}
