package catalogue

import (
	"bytes"
	"testing"

	"github.com/oklog/ulid/v2"
	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"
)

func TestAHeaderWithManyLossesIsFound(t *testing.T) {
	losses := make([]Loss, 1200)
	for i := range losses {
		for range maxInputs {
			losses[i].Inputs = append(losses[i].Inputs, InputOf(ulid.Make().String(), true))
		}
	}
	data, err := New(Header{Instance: 7, Losses: map[string][]Loss{"a": losses}}, nil).encode()
	require.NoError(t, err)
	require.Greater(t, len(data), 1<<20)
	c := &Cache{Bucket: objstore.NewInMemBucket(), Cluster: func() string { return "c" }}
	require.NoError(t, c.Bucket.Upload(t.Context(), c.object(), bytes.NewReader(data)))

	h, err := c.StoredHeader(t.Context())
	require.NoError(t, err)
	require.NotNil(t, h)
	require.EqualValues(t, 7, h.Instance)
}
