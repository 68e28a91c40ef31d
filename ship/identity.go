package ship

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/thanos-io/objstore"

	"github.com/muster-metrics/muster/ship/bucket"
	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/tsdb/durable"
)

const (
	// minMarkerWait is the shortest wait for other nodes' markers, and markerWindow is the age of a
	// marker at which that wait ends.
	minMarkerWait, markerWindow = 100 * time.Millisecond, 3 * time.Second

	// identityFile is the name of the local file, next to the upload ledger, that records which
	// bucket this node uploads to.
	identityFile = "bucket.json"
)

// errOtherBucket indicates that the configured bucket is not the bucket to which this node has
// uploaded its blocks.
var errOtherBucket = errors.New("not the bucket that this node has used")

// knownBucket identifies the bucket to which this node has uploaded its blocks.
type knownBucket struct {
	ID       string `json:"id"`
	Location string `json:"location"` // hash of the settings that locate the bucket; see locationOf
	// SinceMs is when the node began to use the bucket. Releases up to 0.7.0 omit it.
	SinceMs int64 `json:"since_ms,omitzero"`
}

// next returns the record for the bucket that the node has found.
func (k knownBucket) next(id, location string) knownBucket {
	if id != k.ID {
		k.SinceMs = time.Now().UnixMilli()
	}
	k.ID = id
	k.Location = location
	return k
}

// identity verifies that the configured bucket is still the bucket to which this node has uploaded,
// by checking for a marker object whose name is the bucket's ID. The marker is missing from an
// empty mount point, behind a misrouted proxy, and in a recreated bucket.
type identity struct {
	bucket    objstore.Bucket
	ledger    *Ledger
	location  string
	directory string // see bucket.Timed.Directory

	resolving layout.Semaphore
	confirmed atomic.Value // bucket ID as a string; empty until the marker object has been found
	listed    atomic.Value // IDs of the markers in the last listing, as a []string
	sinceMs   atomic.Int64 // see knownBucket
}

// id returns the bucket's ID, or "" if the bucket's marker object has not been found.
func (i *identity) id() string {
	id, _ := i.confirmed.Load().(string)
	return id
}

// check returns an error unless the marker object that identifies the bucket currently exists.
func (i *identity) check(ctx context.Context) error {
	if id := i.id(); id != "" {
		if found, err := layout.HasMarker(ctx, i.bucket, id); found || err != nil {
			return err
		}
	}
	return i.resolve(ctx)
}

// resolve checks the bucket's ID against the ID saved on local disk, and updates the saved ID.
func (i *identity) resolve(ctx context.Context) error {
	if err := i.resolving.Acquire(ctx); err != nil {
		return err
	}
	defer i.resolving.Release()
	file := filepath.Join(filepath.Dir(i.ledger.path), identityFile)
	text, err := os.ReadFile(file)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	var known knownBucket
	if json.Unmarshal(text, &known) != nil {
		known = knownBucket{}
	}
	id, err := i.recognize(ctx, known)
	// A new ID is saved before the wait, so that a node that stops meanwhile still knows its bucket.
	if found := known.next(id, i.location); err == nil && id != known.ID && i.id() == "" && durable.WriteJSON(file, found) == nil {
		if known, err = found, awaitOlderMarkers(ctx, id); err == nil {
			id, err = i.recognize(ctx, known)
		}
	}
	if errors.Is(err, errOtherBucket) {
		i.confirmed.Store("")
		i.ledger.doubted.Store(true)
		return fmt.Errorf("%w: is it mounted, and is its address right? To upload all local blocks to it anyway, stop the node and delete %s", err, filepath.Dir(file))
	}
	if err != nil {
		return err
	}
	i.ledger.doubted.Store(false) // allow block deletion even if saving the bucket's ID fails, so that retention can free a full disk
	now := known.next(id, i.location)
	i.sinceMs.Store(now.SinceMs)
	if now != known {
		if err := durable.WriteJSON(file, now); err != nil {
			return fmt.Errorf("save the bucket's ID: %w", err)
		}
	}
	i.confirmed.Store(id)
	return nil
}

// awaitOlderMarkers gives other nodes time to finish writing a marker that is older than the given one,
// whose age is an upper bound on the duration of its own write. A marker that arrives even later is
// adopted at the next test write.
func awaitOlderMarkers(ctx context.Context, id string) error {
	marker, err := ulid.ParseStrict(id)
	if err != nil {
		return err
	}
	age := min(max(time.Since(marker.Timestamp()), 0), markerWindow)
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(min(minMarkerWait+2*age, markerWindow-age)):
		return nil
	}
}

// recognize returns the bucket's ID, or an error if this node's recorded uploads went to a
// different bucket.
func (i *identity) recognize(ctx context.Context, known knownBucket) (string, error) {
	if known.ID == "" {
		if err := i.checkUsed(ctx); err != nil {
			return "", err
		}
		return i.findOrCreate(ctx)
	}
	found, err := layout.HasMarker(ctx, i.bucket, known.ID)
	switch {
	case err != nil:
		return "", err
	case found:
		oldest, _ := i.oldest(ctx, known.ID) // uploads can continue if listing the bucket's ID marker objects fails
		return cmp.Or(oldest, known.ID), nil
	case known.Location == i.location:
		return "", fmt.Errorf("%w (no %s%s%s)", errOtherBucket, layout.IdentityPrefix, known.ID, layout.MarkerSuffix)
	}
	if _, err := os.Stat(i.directory); i.directory != "" && errors.Is(err, fs.ErrNotExist) {
		return "", fmt.Errorf("the bucket's directory %s does not exist: correct its name, or create it to move to an empty bucket", i.directory)
	}
	// The operator has configured another bucket. The upload ledger is cleared before the new
	// bucket's ID is saved, so that a crash in between only repeats this step.
	id, err := i.findOrCreate(ctx)
	if err != nil {
		return "", err
	}
	return id, i.ledger.leave(known.ID)
}

// checkUsed returns an error if this node has uploaded blocks, but the bucket has neither blocks
// nor muster's own objects. This detects a wrong bucket after an upgrade from a release that did
// not save the bucket's ID.
func (i *identity) checkUsed(ctx context.Context) error {
	if i.ledger.LastUpload().IsZero() {
		return nil
	}
	dirs := []string{layout.IdentityPrefix, SnapshotPrefix, layout.UploadsPrefix}
	err := i.bucket.Iter(ctx, "", func(name string) error {
		if _, isBlock := layout.BlockOf(name); isBlock {
			dirs = append(dirs, name)
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("list the bucket: %w", err)
	}
	for _, dir := range dirs {
		used := false
		err := layout.EachFile(ctx, i.bucket, dir, func(string) { used = true })
		if err != nil {
			return fmt.Errorf("list the bucket: %w", err)
		}
		if used {
			return nil
		}
	}
	return fmt.Errorf("%w (it has no blocks)", errOtherBucket)
}

// oldest returns the ID in the bucket's oldest ID marker object, or "" if there is none. A listing
// may include deleted objects, so each marker's existence is checked. The present argument is an ID
// that needs no check.
func (i *identity) oldest(ctx context.Context, present string) (string, error) {
	var ids []string
	if present != "" {
		ids = append(ids, present)
	}
	err := i.bucket.Iter(ctx, layout.IdentityPrefix, func(name string) error {
		id, isMarker := strings.CutSuffix(path.Base(name), layout.MarkerSuffix)
		if _, err := ulid.ParseStrict(id); err == nil && isMarker {
			ids = append(ids, id)
		}
		return nil
	})
	if err != nil {
		return "", err
	}
	slices.Sort(ids)
	i.listed.Store(ids)
	for _, id := range ids {
		if id == present {
			return id, nil
		}
		if found, err := layout.HasMarker(ctx, i.bucket, id); err != nil {
			return "", err
		} else if found {
			return id, nil
		}
	}
	return "", nil
}

// findOrCreate returns the bucket's ID. If the bucket has none, it generates an ID and stores it as
// a marker object.
func (i *identity) findOrCreate(ctx context.Context) (string, error) {
	id, err := i.oldest(ctx, "")
	if err != nil {
		return "", fmt.Errorf("list %s: %w", layout.IdentityPrefix, err)
	}
	if id != "" {
		return id, nil
	}
	id = ulid.Make().String()
	return id, bucket.WriteAndRead(ctx, i.bucket, layout.IdentityPrefix+id+layout.MarkerSuffix, layout.MarkerText)
}
