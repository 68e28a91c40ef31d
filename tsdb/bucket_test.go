package tsdb

import (
	"context"

	"github.com/oklog/ulid/v2"
	promtsdb "github.com/prometheus/prometheus/tsdb"

	"github.com/muster-metrics/muster/tsdb/blockdir"
)

// fakeBucket is a Bucket whose zero value has no block. Without the function uploaded, mayDelete decides both.
type fakeBucket struct {
	uploaded, mayDelete func(Key, ulid.ULID) bool
	doubted             func() bool
	suspected           func(key Key, mint, maxt int64) bool
	expiring            func(map[Key]int64)
	inherited           func(output ulid.ULID)
}

func (b *fakeBucket) Uploaded(key Key, id ulid.ULID) bool {
	if b.uploaded == nil {
		return b.MayDelete(key, id)
	}
	return b.uploaded(key, id)
}

func (b *fakeBucket) MayDelete(key Key, id ulid.ULID) bool {
	return b.mayDelete != nil && b.mayDelete(key, id)
}

func (b *fakeBucket) Doubted() bool { return b.doubted != nil && b.doubted() }

func (b *fakeBucket) Suspected(key Key, mint, maxt int64) bool {
	return b.suspected != nil && b.suspected(key, mint, maxt)
}

func (b *fakeBucket) Expiring(ends map[Key]int64) {
	if b.expiring != nil {
		b.expiring(ends)
	}
}

func (b *fakeBucket) InheritUploads(_ context.Context, _ Key, _ []ulid.ULID, output ulid.ULID, install func() error) error {
	b.inherited(output)
	return install()
}

func (*fakeBucket) MarkShipped(_ Key, _ ulid.ULID, meta *promtsdb.BlockMeta) error {
	blockdir.MarkShipped(meta, "bucket")
	return nil
}
