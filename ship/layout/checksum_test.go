package layout

import (
	"bytes"
	"encoding/json"
	"strings"
	"testing"

	"github.com/oklog/ulid/v2"
	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"

	"github.com/muster-metrics/muster/ship/catalogue"
)

var checksumLabels = catalogue.Labels{Tenant: "tenant_id", Replica: "receive_replica"}

func encodedMeta(t *testing.T) (Meta, []byte) {
	t.Helper()
	m := Meta{Thanos: Thanos{Labels: map[string]string{"tenant_id": "team-a", "receive_replica": "c"}}}
	m.ULID = ulid.MustParse("01J00000000000000000000000")
	m.MinTime = 1000
	m.MaxTime = 2000
	text, err := m.Encode()
	require.NoError(t, err)
	return m, text
}

func TestNoChangedBitOfMetaMovesABlock(t *testing.T) {
	m, text := encodedMeta(t)
	want, err := catalogue.ParseMeta(text, m.ULID, checksumLabels)
	require.NoError(t, err)
	for bit := range 8 * len(text) {
		changed := bytes.Clone(text)
		changed[bit/8] ^= 1 << (bit % 8)
		got, err := catalogue.ParseMeta(changed, m.ULID, checksumLabels)
		if err != nil {
			require.ErrorIs(t, err, catalogue.ErrBadMeta)
			continue
		}
		require.Equal(t, []any{want.Stream, want.Period(), want.Resolution}, []any{got.Stream, got.Period(), got.Resolution}, "%s", changed)
	}
}

func TestTheChecksumOfMetaIsStableAndOptional(t *testing.T) {
	m, text := encodedMeta(t)
	require.Contains(t, string(text), `"muster_checksum": "78232ade7f88f5d4"`, "stored blocks have this value")
	without, err := json.Marshal(m) // as Thanos and older releases write it
	require.NoError(t, err)
	require.NotContains(t, string(without), "muster_checksum")
	got, err := catalogue.ParseMeta(without, m.ULID, checksumLabels)
	require.NoError(t, err)
	require.Equal(t, "team-a", got.Tenant)
}

// A rewrite would give the changed labels a valid checksum.
func TestABlockWhoseMetaChangesAfterTheListingIsNotRewritten(t *testing.T) {
	m, text := encodedMeta(t)
	listed, err := catalogue.ParseMeta(text, m.ULID, checksumLabels)
	require.NoError(t, err)
	fetch := func(meta string) error {
		bucket := objstore.NewInMemBucket()
		require.NoError(t, bucket.Upload(t.Context(), m.ULID.String()+"/index", strings.NewReader("index")))
		require.NoError(t, bucket.Upload(t.Context(), m.ULID.String()+"/meta.json", strings.NewReader(meta)))
		d := Download{Block: listed.Block, Bucket: bucket, Dir: t.TempDir()}
		return d.fetchIndex(t.Context())
	}
	require.NoError(t, fetch(string(text)))
	require.ErrorIs(t, fetch(strings.Replace(string(text), "team-a", "team-c", 1)), ErrUnreadable)
}
