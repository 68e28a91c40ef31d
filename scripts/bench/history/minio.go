package history

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
	"github.com/oklog/ulid/v2"
	promtsdb "github.com/prometheus/prometheus/tsdb"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/tsdb/blockdir"
)

// Tenant is the tenant of all uploaded blocks, and TenantLabel is their only external label.
const (
	Tenant      = "history"
	TenantLabel = "tenant_id"
)

const user, region, bucketName = "bench", "us-east-1", "blocks"

// MinIO is a server process with one bucket.
type MinIO struct {
	address, password string
	process           *exec.Cmd
	client            *minio.Client
}

// StartMinIO runs the minio on the PATH.
func StartMinIO(ctx context.Context, dir, address string) (_ *MinIO, err error) {
	m := &MinIO{address: address, password: rand.Text()}
	m.client, err = minio.New(address, &minio.Options{Creds: credentials.NewStaticV4(user, m.password, ""), Region: region})
	if err != nil {
		return nil, err
	}
	m.process = exec.CommandContext(ctx, "minio", "server", "--quiet", "--address", address, "--certs-dir", filepath.Join(dir, "certs"), filepath.Join(dir, "data"))
	m.process.Env = []string{"HOME=" + dir, "MINIO_UPDATE=off", "MINIO_BROWSER=off", "MINIO_ROOT_USER=" + user, "MINIO_ROOT_PASSWORD=" + m.password}
	m.process.Stderr = os.Stderr
	if err := m.process.Start(); err != nil {
		return nil, err
	}
	err = fleet.AwaitWithin(ctx, time.Minute, 100*time.Millisecond, func(ctx context.Context) error {
		return m.client.MakeBucket(ctx, bucketName, minio.MakeBucketOptions{})
	})
	if err != nil {
		m.Stop()
		return nil, err
	}
	return m, nil
}

// Stop kills the server.
func (m *MinIO) Stop() {
	_ = m.process.Process.Kill()
	_ = m.process.Wait()
}

// Config returns the bucket's configuration in Thanos' format.
func (m *MinIO) Config() string { return m.configAt(m.address) }

func (m *MinIO) configAt(address string) string {
	return fmt.Sprintf("{type: S3, config: {bucket: %s, endpoint: %q, region: %s, insecure: true, access_key: %s, secret_key: %q}}",
		bucketName, address, region, user, m.password)
}

// Upload adds a block to the bucket, and returns its meta.json.
func (m *MinIO) Upload(ctx context.Context, b blockdir.Block) (layout.Meta, error) {
	meta := layout.Meta{BlockMeta: b.BlockMeta, Thanos: layout.Thanos{Labels: map[string]string{TenantLabel: Tenant}, Source: "receive"}}
	segments, err := os.ReadDir(filepath.Join(b.Dir, blockdir.ChunksName))
	if err != nil {
		return meta, err
	}
	var names []string
	for _, s := range segments {
		meta.Thanos.SegmentFiles = append(meta.Thanos.SegmentFiles, s.Name())
		names = append(names, path.Join(blockdir.ChunksName, s.Name()))
	}
	for _, name := range append(names, blockdir.IndexName) {
		info, err := m.client.FPutObject(ctx, bucketName, path.Join(b.ULID.String(), name), filepath.Join(b.Dir, name), minio.PutObjectOptions{DisableContentSha256: true})
		if err != nil {
			return meta, err
		}
		meta.Thanos.Files = append(meta.Thanos.Files, layout.File{RelPath: name, SizeBytes: info.Size})
	}
	return meta, m.uploadMeta(ctx, meta)
}

func (m *MinIO) uploadMeta(ctx context.Context, meta layout.Meta) error {
	meta.Compaction = promtsdb.BlockMetaCompaction{Level: 1, Sources: []ulid.ULID{meta.ULID}}
	meta.Thanos.UploadTime = time.UnixMilli(meta.MaxTime).UTC()
	text, err := json.Marshal(meta)
	if err != nil {
		return err
	}
	_, err = m.client.PutObject(ctx, bucketName, path.Join(meta.ULID.String(), blockdir.MetaName), bytes.NewReader(text), int64(len(text)), minio.PutObjectOptions{})
	return err
}
