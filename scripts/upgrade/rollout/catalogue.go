package rollout

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/ship/catalogue"
)

// blocksInBucket returns the IDs of the finished uploads.
func (u *upgrade) blocksInBucket() (ids []string) {
	metas, _ := filepath.Glob(filepath.Join(u.Dir, "bucket", "*", "meta.json")) // the pattern is valid
	for _, path := range metas {
		ids = append(ids, filepath.Base(filepath.Dir(path)))
	}
	return ids
}

// checkCatalogue checks that each node's catalogue has the given blocks of the old release, with their tenants.
func (u *upgrade) checkCatalogue(ctx context.Context, old []string) error {
	if len(old) == 0 {
		return errors.New("the old release has uploaded no block")
	}
	return fleet.AwaitWithin(ctx, 2*time.Minute, time.Second, func(context.Context) error {
		objects, _ := filepath.Glob(filepath.Join(u.Dir, "bucket", "muster", "catalogue", "*.json.gz"))
		if len(objects) != 1 {
			return fmt.Errorf("the bucket has %d catalogues", len(objects))
		}
		for _, n := range u.Fleet.Nodes {
			cache := catalogue.Cache{
				Path: filepath.Join(u.Dir, n.Name, "catalogue.json.gz"), Log: slog.Default(),
				Cluster: func() string { return strings.TrimSuffix(filepath.Base(objects[0]), ".json.gz") },
			}
			cache.Open()
			if cache.Latest() == nil {
				return fmt.Errorf("%s has no catalogue", n.Name)
			}
			for _, id := range old {
				if !slices.ContainsFunc(cache.Latest().Blocks, func(b catalogue.Block) bool { return b.ID.String() == id && b.Tenant != "" }) {
					return fmt.Errorf("the catalogue of %s lacks block %s", n.Name, id)
				}
			}
		}
		return nil
	})
}
