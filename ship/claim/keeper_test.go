package claim

import (
	"bytes"
	"compress/gzip"
	"context"
	"encoding/json"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"

	"github.com/muster-metrics/muster/cluster/state/statetest"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ship/catalogue"
)

// bed is a cluster of two members with a bucket.
type bed struct {
	*statetest.Cluster
	t       *testing.T
	now     time.Time
	bucket  *objstore.InMemBucket
	renewer *Keeper
}

func (b *bed) Time() time.Time                         { return b.now }
func (b *bed) Health() []*clusterpb.Health             { return nil }
func (b *bed) Barrier(context.Context) (uint64, error) { return b.State().Revision(), nil }
func (b *bed) id() string                              { return b.State().Cluster().GetId() }
func (b *bed) catalogueObject() string                 { return "muster/catalogue/" + b.id() + ".json.gz" }

// newEmptyBed returns a cluster without a claim, whose bucket is empty.
func newEmptyBed(t *testing.T) *bed {
	b := &bed{t: t, now: time.UnixMilli(1e12), bucket: objstore.NewInMemBucket()}
	b.Cluster = statetest.New(t, b.Time, nil)
	b.Join("n2")
	b.renewer = b.newKeeper("n1")
	return b
}

// newBed returns a cluster that has taken over its bucket from a stopped predecessor, whose catalogue is still there.
func newBed(t *testing.T) *bed {
	b := newEmptyBed(t)
	predecessor := record{Instance: 1, Counter: 1, Nonce: "one"}
	require.NoError(t, predecessor.write(t.Context(), b.bucket, b.id(), nil))
	b.writeCatalogue(predecessor.Instance)
	_, err := b.renewer.TakeOver(t.Context(), &clusterpb.Command{}, false)
	require.NoError(t, err)
	require.NoError(t, b.poll(b.renewer))
	return b
}

func (b *bed) newKeeper(node string) *Keeper {
	return New(Config{
		Node: node, Cluster: b, Bucket: b.bucket, Log: slog.New(slog.DiscardHandler),
		Catalogue: &catalogue.Cache{Bucket: b.bucket, Cluster: b.id, Now: b.Time},
		BucketID:  func() string { return "bucket" },
		Renews:    func() bool { return node == "n1" },
	})
}

func (b *bed) writeCatalogue(instance int64) {
	var data bytes.Buffer
	zipped := gzip.NewWriter(&data)
	require.NoError(b.t, json.NewEncoder(zipped).Encode(catalogue.Header{Instance: instance, ListedMs: b.now.UnixMilli()}))
	require.NoError(b.t, zipped.Close())
	require.NoError(b.t, b.bucket.Upload(b.t.Context(), b.catalogueObject(), &data))
}

// corruptRecord returns the record as it was.
func (b *bed) corruptRecord() *record {
	own, err := readRecord(b.t.Context(), b.bucket, b.id())
	require.NoError(b.t, err)
	require.NoError(b.t, b.bucket.Upload(b.t.Context(), own.object, strings.NewReader("")))
	return own
}

// poll runs a round with a new reading, and returns the refusal of uploads.
func (b *bed) poll(k *Keeper) error {
	b.now = b.now.Add(maxReadingAge)
	_, err := k.read(b.t.Context(), 0)
	require.NoError(b.t, err)
	require.NoError(b.t, k.round(b.t.Context()))
	return k.Refusal(Upload)
}

func TestAMemberUploadsOnceTheRecordAndTheCatalogueAreItsClusters(t *testing.T) {
	b := newBed(t)
	member := b.newKeeper("n2")
	own := b.corruptRecord()
	require.Error(t, b.poll(member))
	require.NoError(t, b.bucket.Delete(t.Context(), own.object))
	require.Error(t, b.poll(member))

	require.NoError(t, b.poll(b.renewer)) // repeats the write without a commit
	b.writeCatalogue(own.Instance)
	require.NoError(t, b.poll(member))
}

func TestAnUnreadableRecordDoesNotReviveAStoppedPredecessor(t *testing.T) {
	for name, losesCatalogue := range map[string]bool{"its catalogue stays": false, "its catalogue is deleted": true} {
		t.Run(name, func(t *testing.T) {
			b := newBed(t)
			own := b.corruptRecord()
			require.Error(t, b.poll(b.renewer))
			require.NoError(t, own.write(t.Context(), b.bucket, b.id(), own))
			_ = b.poll(b.renewer) // a limited wait would be acceptable
			if losesCatalogue {
				require.NoError(t, b.bucket.Delete(t.Context(), b.catalogueObject()))
			}
			b.now = b.now.Add(100 * silence)
			require.NoError(t, b.poll(b.renewer))
		})
	}
}

func TestAPredecessorThatRunsIsNoticedAfterAnUnreadableRecord(t *testing.T) {
	b := newBed(t)
	own := b.corruptRecord()
	require.Error(t, b.poll(b.renewer))
	require.NoError(t, own.write(t.Context(), b.bucket, b.id(), own))
	require.ErrorContains(t, b.poll(b.renewer), "may still run")
	b.writeCatalogue(1)
	require.ErrorContains(t, b.poll(b.renewer), "has been using it")
	b.now = b.now.Add(100 * silence)
	require.ErrorContains(t, b.poll(b.renewer), "has been using it")
}
