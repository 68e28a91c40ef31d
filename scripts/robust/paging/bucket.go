package paging

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunks"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
)

const (
	bucketName     = "metrics"
	bucketUser     = "test"
	bucketPassword = "test-secret"
	bucketRegion   = "us-east-1"

	historyAge    = 18 * 24 * time.Hour // beyond the default retention
	historyExpr   = "count_over_time(errors[30d])"
	historyGroups = 60
)

// startBucket starts MinIO, and returns the path of the nodes' bucket configuration.
func (r *run) startBucket(ctx context.Context) (config string, err error) {
	dir := filepath.Join(r.Dir, "minio")
	cmd := exec.CommandContext(ctx, "minio", "server", filepath.Join(dir, "data"), "--certs-dir="+filepath.Join(dir, "certs"))
	cmd.Env = []string{"HOME=" + dir, "MINIO_UPDATE=off", "MINIO_BROWSER=off", "MINIO_ROOT_USER=" + bucketUser, "MINIO_ROOT_PASSWORD=" + bucketPassword}
	if r.bucket, err = r.StartServer(ctx, cmd, "--address", "/minio/health/ready"); err != nil {
		return "", err
	}
	r.atEnd(r.bucket.Stop)
	client, err := minio.New(r.bucket.Address, &minio.Options{Creds: credentials.NewStaticV4(bucketUser, bucketPassword, ""), Region: bucketRegion})
	if err != nil {
		return "", err
	}
	err = fleet.AwaitWithin(ctx, waitTimeout, time.Second, func(ctx context.Context) error {
		return client.MakeBucket(ctx, bucketName, minio.MakeBucketOptions{})
	})
	if err != nil {
		return "", fmt.Errorf("create the bucket: %w", err)
	}
	return r.WriteFile("objstore.yml", fmt.Sprintf("{type: S3, config: {bucket: %s, endpoint: %q, region: %s, insecure: true, access_key: %s, secret_key: %s}}",
		bucketName, r.bucket.Address, bucketRegion, bucketUser, bucketPassword))
}

// importHistory adds a block that only the bucket has.
func (r *run) importHistory(ctx context.Context) error {
	samples := chunks.GenerateSamples(int(time.Now().Add(-historyAge).UnixMilli()), 1)
	series := storage.NewListSeries(labels.FromStrings("__name__", "errors"), samples)
	dir := filepath.Join(r.Dir, "history")
	if _, err := promtsdb.CreateBlock([]storage.Series{series}, dir, 0, slog.New(slog.DiscardHandler)); err != nil {
		return err
	}
	_, err := r.liveNode().CLI(ctx, "bucket", "import", "--tenant", tenant, dir)
	return err
}

// applyHistoryRules sets the number of groups that read the bucket.
func (r *run) applyHistoryRules(ctx context.Context, count int) error {
	var all []string
	for g := range count {
		all = append(all, fmt.Sprintf("{name: slo%d, interval: %v, rules: [{record: 'errors:slo%d', expr: %q}]}", g, interval, g, historyExpr))
	}
	file, err := r.WriteFile("slos.yml", "groups: ["+strings.Join(all, ", ")+"]")
	if err != nil {
		return err
	}
	_, err = r.liveNode().CLI(ctx, "rules", "apply", "--tenant", tenant, file)
	return err
}

// hangBucket freezes MinIO before any node has cached the block that other groups of the tenant read.
func (t *trial) hangBucket(ctx context.Context) error {
	if t.bucket == nil {
		fmt.Fprintln(t.Out, "not run: the incident bucket needs minio on the PATH")
		return nil
	}
	if err := t.importHistory(ctx); err != nil {
		return err
	}
	if err := t.bucket.Cmd.Process.Signal(syscall.SIGSTOP); err != nil {
		return err
	}
	err := t.pageWithoutBucket(ctx)
	if err := errors.Join(err, t.bucket.Cmd.Process.Signal(syscall.SIGCONT), t.applyHistoryRules(ctx, 0)); err != nil {
		return err
	}
	_, err = t.awaitResult(ctx, historyExpr)
	return err
}

func (t *trial) pageWithoutBucket(ctx context.Context) error {
	if err := t.applyHistoryRules(ctx, historyGroups); err != nil {
		return err
	}
	if err := t.pageAtOnce(ctx); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	_, err := t.liveNode().Sum(ctx, tenant, historyExpr, time.Now())
	t.Require(err != nil, "%s: the history is unreadable", t.name)
	return nil
}
