package catalogue

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/muster-metrics/muster/ship/bucket"
)

// The catalogue is one object, which every listing overwrites. While a bucket with versioning refuses further
// versions of that object, each catalogue is written as a new overflow object instead.
const objectPrefix, objectSuffix = "muster/catalogue/", ".json.gz"

func (c *Cache) object() string      { return objectPrefix + c.Cluster() + objectSuffix }
func (c *Cache) overflowDir() string { return objectPrefix + c.Cluster() + "/" }

// listOverflow returns the names of the overflow objects, oldest first.
func (c *Cache) listOverflow(ctx context.Context) (names []string, err error) {
	err = c.Bucket.Iter(ctx, c.overflowDir(), func(name string) error {
		if strings.HasSuffix(name, objectSuffix) {
			names = append(names, name)
		}
		return nil
	})
	slices.Sort(names)
	return names, err
}

// upload writes a catalogue, and then deletes the former overflow objects. Objects that a crash or an error leaves
// behind are deleted by the next call.
func (c *Cache) upload(ctx context.Context, listedMs int64, data []byte) error {
	former, _ := c.listOverflow(ctx)
	name := c.object()
	err := c.Bucket.Upload(ctx, name, bytes.NewReader(data))
	if bucket.IsVersionLimit(err) {
		name = fmt.Sprintf("%s%015d%s", c.overflowDir(), listedMs, objectSuffix)
		err = c.Bucket.Upload(ctx, name, bytes.NewReader(data))
	}
	if err != nil {
		return err
	}
	c.other.Store(nil)
	for _, old := range former {
		if old != name && c.Bucket.Delete(ctx, old) != nil {
			break
		}
	}
	return nil //nolint:nilerr // the next call deletes the remaining objects
}

// stamp returns a text that changes with the catalogue in the bucket, or "" if there is none or the bucket fails.
// The status reports errors of the bucket.
func (c *Cache) stamp(ctx context.Context) string {
	attrs, err := c.Bucket.Attributes(ctx, c.object())
	if err != nil && !c.Bucket.IsObjNotFoundErr(err) {
		return ""
	}
	overflow, _ := c.listOverflow(ctx)
	if err != nil {
		return strings.Join(overflow, " ")
	}
	if attrs.LastModified.IsZero() {
		attrs.LastModified = c.Now()
	}
	return fmt.Sprint(attrs.Size, attrs.LastModified.UnixNano(), overflow)
}

var errReplaceable = errors.New("the next listing replaces it")

// CatchUp loads the catalogue before a listing, which must know the former blocks to miss them. It fails only if a
// later attempt may find a catalogue.
func (c *Cache) CatchUp(ctx context.Context) (err error) {
	if c.Latest() == nil {
		err = c.Load(ctx)
	} else {
		_, err = c.Refresh(ctx)
	}
	for cause := err; cause != nil; cause = errors.Unwrap(cause) {
		if c.Bucket.IsObjNotFoundErr(cause) {
			return nil
		}
	}
	if errors.Is(err, errReplaceable) || bucket.IsUnreadable(err) {
		return nil
	}
	return err
}

// Load reads the catalogue in the bucket, and keeps it unless the cache has a newer one.
func (c *Cache) Load(ctx context.Context) error {
	overflow, err := c.listOverflow(ctx)
	if err != nil {
		err = fmt.Errorf("list %s: %w", c.overflowDir(), err)
	} else if len(overflow) > 0 {
		err = c.load(ctx, overflow[len(overflow)-1])
	}
	// The main object is newer if its old versions have expired since.
	mainErr := c.load(ctx, c.object())
	if err == nil && len(overflow) == 0 {
		return mainErr
	}
	return err
}

func (c *Cache) load(ctx context.Context, name string) error {
	data, err := bucket.Read(ctx, c.Bucket, name)
	if err != nil {
		return fmt.Errorf("read %s: %w", name, err)
	}
	cat, err := decode(data)
	if err != nil {
		return fmt.Errorf("decode %s: %w; %w", name, err, errReplaceable)
	}
	old := cmp.Or(c.Latest(), cat)
	ofCopy := c.Instance != nil && cat.Instance > c.Instance()
	moved := old.Locations != cat.Locations
	// Another instance does not know this instance's losses, nor its blocks in another bucket.
	knowsLess := c.isFromOtherInstance(cat, old) && (moved || len(old.Losses) > 0)
	switch {
	case ofCopy, knowsLess:
		c.other.Store(cat)
	case c.keep(cat, data):
		c.other.Store(nil)
	case moved, old.Instance != cat.Instance:
		c.other.Store(cat)
	}
	return nil
}

// isFromOtherInstance reports whether another instance has written a newer catalogue. Two copies of a data directory
// can have the same number.
func (c *Cache) isFromOtherInstance(cat, old *Catalogue) bool {
	isSame := cat.ListedMs == old.ListedMs && cat.Instance == old.Instance && cat.Locations == old.Locations && cat.Revision == old.Revision
	if c.Instance == nil || isSame || cat.ListedMs < old.ListedMs {
		return false
	}
	ofPredecessor := cat.Instance != 0 && cat.Instance < old.Instance && old.Instance == c.Instance()
	return ofPredecessor || (c.ListsAlone != nil && c.ListsAlone())
}

// StoredHeader returns the header of the catalogue in the bucket, or nil if there is no valid one.
func (c *Cache) StoredHeader(ctx context.Context) (*Header, error) {
	overflow, err := c.listOverflow(ctx)
	if err != nil {
		return nil, err
	}
	name := c.object()
	if len(overflow) > 0 {
		name = overflow[len(overflow)-1]
	}
	body, err := c.Bucket.Get(ctx, name)
	if err != nil && (c.Bucket.IsObjNotFoundErr(err) || bucket.IsUnreadable(err)) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	defer body.Close()
	const usualHeaderBytes = 1 << 20
	start, err := io.ReadAll(io.LimitReader(body, usualHeaderBytes))
	if err != nil {
		return nil, err
	}
	if h := decodeHeader(start); h != nil {
		return h, nil
	}
	rest, err := io.ReadAll(body) // the header holds all losses
	if err != nil {
		return nil, err
	}
	return decodeHeader(append(start, rest...)), nil
}

func decodeHeader(data []byte) (h *Header) {
	zipped, err := gzip.NewReader(bytes.NewReader(data))
	if err != nil || json.NewDecoder(zipped).Decode(&h) != nil {
		return nil
	}
	return h
}
