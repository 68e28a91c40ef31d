package bucket

import (
	"context"
	"crypto/rand"
	"regexp"

	"github.com/thanos-io/objstore"
)

// versionLimit matches the errors for too many versions. S3 defines no code for them; MinIO's is
// MaxVersionsExceeded.
var versionLimit = regexp.MustCompile(`(?i)max_?versions|too ?many ?(object )?versions|number of (object )?versions|versions? ?limit ?(is |was )?(exceeded|reached)`)

// IsVersionLimit reports whether a bucket with versioning has refused another version of an object. The bucket
// still accepts other names. Deleting the object does not help, because that only adds a version.
func IsVersionLimit(err error) bool { return err != nil && versionLimit.MatchString(err.Error()) }

// maxTestUses is the number of tests under one name, each of which adds two versions. A name for each test would
// leave more delete markers, which slow down listings.
const maxTestUses = 50

// TestObject is an object that is repeatedly written and deleted. It changes its name before its versions pile
// up. The zero value is ready to use, but not concurrently.
type TestObject struct {
	name string
	uses int
}

// Use calls test, which must write the named object, and then deletes the object. If deletions are forbidden,
// the next call overwrites it.
func (o *TestObject) Use(ctx context.Context, b objstore.Bucket, prefix string, test func(name string) error) error {
	rename := func() { o.name, o.uses = prefix+"-"+rand.Text(), 0 }
	if o.name == "" || o.uses >= maxTestUses {
		rename()
	}
	err := test(o.name)
	if IsVersionLimit(err) {
		rename()
		err = test(o.name)
	}
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, RequestTimeout)
	defer cancel()
	if b.Delete(ctx, o.name) == nil {
		o.uses++
	}
	return nil
}
