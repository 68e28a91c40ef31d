package ship_test

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"

	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/scripts/testkit/miniotest"
	"github.com/muster-metrics/muster/ship/bucket"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/ship/listing"
	"github.com/muster-metrics/muster/ship/rewrite"
	"github.com/muster-metrics/muster/ship/shiptest"
	"github.com/muster-metrics/muster/ship/shiptest/jobtest"
)

// policed simulates an S3 bucket whose policy allows only the listed statements.
type policed struct {
	objstore.Bucket
	statements []statement
}

type statement struct {
	Action   names
	Resource names
}

// names is a JSON policy value that is either a string or a list of strings.
type names []string

func (n *names) UnmarshalJSON(text []byte) error {
	if text[0] == '"' {
		*n = make(names, 1)
		return json.Unmarshal(text, &(*n)[0])
	}
	return json.Unmarshal(text, (*[]string)(n))
}

var errDenied = errors.New("access denied")

func (p *policed) check(action, object string) error {
	for _, s := range p.statements {
		matches := func(resource string) bool {
			pattern := strings.ReplaceAll(regexp.QuoteMeta(resource), `\*`, ".*")
			return regexp.MustCompile("^" + pattern + "$").MatchString(path.Join("arn:aws:s3:::metrics", object))
		}
		if slices.Contains(s.Action, action) && slices.ContainsFunc(s.Resource, matches) {
			return nil
		}
	}
	return errors.Join(errDenied, errors.New(action+" "+object))
}

func (p *policed) Upload(ctx context.Context, name string, r io.Reader, opts ...objstore.ObjectUploadOption) error {
	if err := p.check("s3:PutObject", name); err != nil {
		return err
	}
	return p.Bucket.Upload(ctx, name, r, opts...)
}

func (p *policed) Delete(ctx context.Context, name string) error {
	if err := p.check("s3:DeleteObject", name); err != nil {
		return err
	}
	return p.Bucket.Delete(ctx, name)
}

func (p *policed) Get(ctx context.Context, name string) (io.ReadCloser, error) {
	if err := p.check("s3:GetObject", name); err != nil {
		return nil, err
	}
	return p.Bucket.Get(ctx, name)
}

func (p *policed) Exists(ctx context.Context, name string) (bool, error) {
	if err := p.check("s3:GetObject", name); err != nil {
		return false, err
	}
	return p.Bucket.Exists(ctx, name)
}

func (p *policed) Iter(ctx context.Context, dir string, f func(string) error, opts ...objstore.IterOption) error {
	if err := p.check("s3:ListBucket", ""); err != nil {
		return err
	}
	return p.Bucket.Iter(ctx, dir, f, opts...)
}

func withDocumentedPolicy(t *testing.T, b objstore.Bucket) *policed {
	return withPolicy(t, b, "s3-policy.json")
}

func withPolicy(t *testing.T, b objstore.Bucket, file string) *policed {
	text, err := os.ReadFile("../docs/examples/" + file)
	shiptest.Must(t, err)
	var policy struct{ Statement []statement }
	shiptest.Must(t, json.Unmarshal(text, &policy))
	return &policed{Bucket: b, statements: policy.Statement}
}

// deletesBlocks tells for each policy in docs/examples whether it allows deleting blocks.
var deletesBlocks = map[string]bool{"s3-policy.json": false, "s3-policy-manage.json": true}

func TestTheDocumentedPolicyIsEnough(t *testing.T) {
	for file, deletes := range deletesBlocks {
		t.Run(file, func(t *testing.T) { checkPolicy(t, withPolicy(t, objstore.NewInMemBucket(), file), deletes) })
	}
}

func TestMinIOEnforcesTheDocumentedPolicies(t *testing.T) {
	if !testkit.Integration {
		t.Skip("runs in make test-all")
	}
	server := miniotest.Start(t)
	for file, deletes := range deletesBlocks {
		t.Run(file, func(t *testing.T) {
			policy, err := os.ReadFile("../docs/examples/" + file)
			require.NoError(t, err)
			objects, err := bucket.Open([]byte(server.NewBucketWithPolicy(t, string(policy))), nil, nil)
			require.NoError(t, err)
			checkPolicy(t, objects, deletes)
		})
	}
}

// checkPolicy uploads and records a block, marks it, withdraws the marks, and makes the test write and the test deletion.
func checkPolicy(t *testing.T, objects objstore.Bucket, deletes bool) {
	ctx := t.Context()
	b, p := jobtest.Purging(t)
	b.Bucket.Bucket = objects
	shiptest.WriteBlock(t, b.Sources[0].Dir, 0, 1)
	require.Equal(t, 1, b.Sync(t))
	listed := func() catalogue.Block {
		require.NoError(t, p.Inventory.List(ctx))
		require.NoError(t, p.Inventory.Count(ctx))
		return p.Inventory.Catalogue().Blocks[0]
	}
	_, err := jobtest.RunPurge(p, t, listing.Purge{Tenant: "a", Through: 7}, nil)
	require.NoError(t, err)
	block := listed()
	require.True(t, block.Marked && block.NoCompact)
	mark, err := layout.ReadMark(ctx, objects, block.ID, layout.DeletionMark)
	require.NoError(t, err)
	block.Mark = mark.Entry(p.Marker().Cluster, 0)
	require.NoError(t, p.Marker().Withdraw(ctx, &block))
	block = listed()
	require.False(t, block.Marked || block.NoCompact)

	require.NoError(t, b.Monitor(t, objects).Probe(ctx))
	require.Empty(t, namesIn(t, objects, "muster/probe/"))
	c := rewrite.Compactor{Rewriter: rewrite.Rewriter{Bucket: objects}}
	for _, err := range []error{c.ProbeDeletion(ctx), objects.Delete(ctx, path.Join(block.ID.String(), layout.MetaName))} {
		require.Equal(t, deletes, err == nil, err)
		require.Equal(t, !deletes, bucket.IsDenied(err), err)
	}
}

func TestTheTestDeletionTellsTheDocumentedPoliciesApart(t *testing.T) {
	for file, want := range map[string]error{"s3-policy.json": errDenied, "s3-policy-manage.json": nil} {
		objects := objstore.NewInMemBucket()
		c := rewrite.Compactor{Rewriter: rewrite.Rewriter{Bucket: withPolicy(t, objects, file)}}
		if err := c.ProbeDeletion(t.Context()); !errors.Is(err, want) || len(objects.Objects()) > 0 {
			t.Errorf("%s: got %v and %d objects, want %v and none", file, err, len(objects.Objects()), want)
		}
	}
}
