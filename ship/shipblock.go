package ship

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/exported"
)

// shipBlock uploads a block unless it is already in the bucket, verifies it, and records it in the
// upload ledger. The TSDB may move the block into its archive directory once, at any time; the
// upload is then retried from there.
func (s *Shipper) shipBlock(ctx context.Context, src Source, b blockdir.Block) (uploaded bool, err error) {
	if s.shippedBySources(b) {
		s.m.skipped.WithLabelValues("fetched").Inc()
		return false, s.cfg.Ledger.Record(Entry{Tenant: src.Tenant, Incarnation: src.Incarnation, Block: b.ULID, Fetched: true, Verified: s.cfg.Now().UTC()})
	}
	for _, a := range src.Adopted {
		if a.Dir == filepath.Dir(b.Dir) {
			src.Labels = a.Labels
		}
	}
	if uploaded, err = s.shipFrom(ctx, src, b); err == nil {
		return uploaded, nil
	}
	if _, there := os.Stat(b.Dir); !errors.Is(there, fs.ErrNotExist) {
		return uploaded, err
	}
	moved, _ := tsdb.SelectBlocks(src.Dir, func(id ulid.ULID) bool { return id == b.ULID })
	if len(moved) == 0 {
		return uploaded, err
	}
	again, err := s.shipFrom(ctx, src, moved[0])
	return uploaded || again, err
}

// shippedBySources reports whether a block was fetched from replicas that had already uploaded its
// samples to this node's bucket. If the node now uses a different bucket, the block must be
// uploaded.
func (s *Shipper) shippedBySources(b blockdir.Block) bool {
	m := s.monitor()
	return m != nil && b.ShippedTo(m.ID())
}

// bucketError marks a shipping error that was caused by the bucket.
type bucketError struct{ error }

func (e bucketError) Unwrap() error { return e.error }

// shipFrom makes one attempt to ship a block from its current directory.
func (s *Shipper) shipFrom(ctx context.Context, src Source, b blockdir.Block) (uploaded bool, err error) {
	now := s.cfg.Now()
	if b.Stats.NumSamples == 0 {
		s.m.skipped.WithLabelValues("empty").Inc()
		return false, s.record(src, b, time.Time{})
	}
	want, err := metaOf(b, src.Labels, now)
	if err != nil {
		return false, err
	}
	// If the existence check fails, do not upload: the block may already be in the bucket. The next
	// scan tries again.
	exists, err := s.cfg.Bucket.Exists(ctx, path.Join(b.ULID.String(), metaName))
	if err != nil {
		return false, bucketError{fmt.Errorf("look for %s: %w", metaName, err)}
	}
	defer os.RemoveAll(copyDir(b))
	if !exists {
		if err := s.check(ctx, src, b.ULID); err != nil {
			return false, err
		}
		out, err := toUpload(ctx, b, exported.NamesOf(src.Labels))
		if err != nil {
			return false, err
		}
		if want, err = metaOf(out, src.Labels, now); err != nil {
			return false, err
		}
		n, err := upload(ctx, s.cfg.Bucket, out.Dir, want)
		if err != nil {
			return false, err
		}
		uploaded = true
		s.m.uploads.WithLabelValues(src.Tenant).Inc()
		s.m.bytes.Add(float64(n))
	}
	// After a crash before the ledger is updated, the next scan verifies the block again without
	// uploading it.
	got, err := verify(ctx, s.cfg.Bucket, want)
	if !uploaded && errors.Is(err, errDiffers) {
		got, err = verifyRenamed(ctx, s.cfg.Bucket, b, want)
	}
	if errors.Is(err, errDiffers) {
		return uploaded, err
	}
	if m := s.monitor(); m != nil && err == nil {
		err = m.checkIdentity(ctx) // the bucket may have been unmounted since the test write
	}
	if err != nil {
		return uploaded, bucketError{err}
	}
	if err := s.record(src, b, got.Thanos.UploadTime); err != nil {
		return uploaded, err
	}
	if !uploaded {
		s.m.found.Inc()
	}
	s.log.Info("block is in the bucket", "tenant", src.Tenant, "block", b.ULID.String(), "uploaded", uploaded,
		"samples", b.Stats.NumSamples, "mint", b.MinTime, "maxt", b.MaxTime)
	return uploaded, nil
}

func (s *Shipper) record(src Source, b blockdir.Block, uploaded time.Time) error {
	return s.cfg.Ledger.Record(Entry{
		Tenant: src.Tenant, Incarnation: src.Incarnation, Block: b.ULID,
		Uploaded: uploaded, Verified: s.cfg.Now().UTC(),
	})
}
