package catalogue

import (
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/prometheus/common/model"
)

// maxCachedStreams limits the sets of external labels whose names a Cache remembers.
const maxCachedStreams = 100_000

// others returns the sorted names of the external labels that reads add to series.
func (l Labels) others(external map[string]string) (names []string) {
	for name, value := range external {
		if name != l.Tenant && name != l.Replica && value != "" {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// MayHaveOtherLabels is false if the block has no external labels but the tenant and replica labels.
func (b *Block) MayHaveOtherLabels(names Labels) bool {
	usual := map[string]string{names.Tenant: b.Tenant, names.Replica: ReplicaFor(b.Replica, b.Form)}
	maps.DeleteFunc(usual, func(_, value string) bool { return value == "" })
	return model.LabelsToSignature(usual) != b.Stream
}

// OtherLabels returns the sorted names of a block's external labels, except the tenant and replica labels. The
// catalogue has only their hash, so it reads one meta.json for each hash. The caller must not modify the result.
func (c *Cache) OtherLabels(ctx context.Context, b *Block, names Labels) ([]string, error) {
	if c == nil || c.Bucket == nil {
		return nil, errors.New("this node has no bucket")
	}
	c.mu.Lock()
	found, cached := c.streams[b.Stream]
	c.mu.Unlock()
	if cached || !b.MayHaveOtherLabels(names) {
		return found, nil
	}
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	m, err := c.Meta(ctx, b.ID, names)
	if err == nil && b.Stream != 0 && m.Stream != b.Stream { // the labels have changed since the file was cached
		m, err = ReadMeta(ctx, c.Bucket, b.ID, names)
	}
	if err != nil {
		return nil, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.streams == nil || len(c.streams) >= maxCachedStreams {
		c.streams = map[uint64][]string{}
	}
	c.streams[m.Stream] = m.otherLabels
	return m.otherLabels, nil
}
