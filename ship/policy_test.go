package ship

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"os"
	"path"
	"slices"
	"strings"
	"testing"

	"github.com/thanos-io/objstore"
)

// policed simulates an S3 bucket whose policy allows only the listed statements.
type policed struct {
	objstore.Bucket
	statements []statement
}

type statement struct {
	Action   names
	Resource string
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
		resource := strings.TrimPrefix(s.Resource, "arn:aws:s3:::")
		prefix, open := strings.CutSuffix(resource, "*")
		asked := path.Join("metrics", object)
		if slices.Contains(s.Action, action) && (asked == resource || open && strings.HasPrefix(asked, prefix)) {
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
	must(t, err)
	var policy struct{ Statement []statement }
	must(t, json.Unmarshal(text, &policy))
	return &policed{b, policy.Statement}
}

// The S3 policy in docs/examples must allow uploading and recording a block, marking it after its
// tenant's deletion, identifying the bucket, and test writes.
func TestTheDocumentedPolicyIsEnough(t *testing.T) {
	b, p := purging(t)
	bucket := withDocumentedPolicy(t, b.bucket.Bucket)
	b.bucket.Bucket = bucket

	id := b.upload(t, 0, 0, 1)
	_, err := p.run(t, Purge{Tenant: "a", Through: 7}, nil)
	must(t, err)
	if !b.marked(id) {
		t.Error("the block is not marked")
	}
	must(t, b.monitor(t, bucket).Probe(t.Context()))
	must(t, eachFile(t.Context(), bucket, "muster/probe/", func(name string) { t.Errorf("%s is left behind", name) }))
	if err := bucket.Delete(t.Context(), id.String()+"/meta.json"); !errors.Is(err, errDenied) {
		t.Errorf("the policy lets a node delete blocks: %v", err)
	}
}

func TestTheTestDeletionTellsTheDocumentedPoliciesApart(t *testing.T) {
	for file, want := range map[string]error{"s3-policy.json": errDenied, "s3-policy-manage.json": nil} {
		objects := objstore.NewInMemBucket()
		c := Compactor{Rewriter{Bucket: withPolicy(t, objects, file)}}
		if err := c.ProbeDeletion(t.Context()); !errors.Is(err, want) || len(objects.Objects()) > 0 {
			t.Errorf("%s: got %v and %d objects, want %v and none", file, err, len(objects.Objects()), want)
		}
	}
}
