package catalogue

import (
	"testing"

	"github.com/oklog/ulid/v2"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/tsdb/exported"
)

func TestOnlyCompatibleFormsShareAReplicaLabel(t *testing.T) {
	const cluster = "0123456789abcdef0123456789abcdef"
	sources := map[string][]ulid.ULID{cluster: {WithForm(ulid.Make(), exported.Marked)}}
	for first := exported.Absent; first <= exported.Second; first++ {
		for second := exported.Absent; second <= exported.Second; second++ {
			f := exported.Form{Origins: [2]exported.Origin{first, second}, Unmarked: true}
			id, replica := WithForm(ulid.Make(), f), ReplicaFor(cluster, f)
			require.Equal(t, f, FormOf(id))
			require.Regexp(t, "^"+ReplicaPattern(cluster)+"$", replica)
			sources[replica] = append(sources[replica], id)
		}
	}
	for replica, ids := range sources {
		require.True(t, FormOf(ids...).IsExact())
		require.Equal(t, cluster, ReplicaFor(replica, FormOf(ids...)))
		require.Equal(t, replica == cluster, FormOf(append(ids, sources[cluster]...)...).IsExact())
		require.False(t, FormOf(append(ids, ulid.ULID{1})...).IsExact(), "with a block of another system")
	}
}

func TestMarksAndGuessesAreFoundInTheEntriesOfEachRelease(t *testing.T) {
	for name, c := range map[string]struct {
		block          Block
		marks, guesses bool
	}{
		"exact, listed by 0.5.0":     {Block{ExactNames: true}, true, false},
		"compacted, listed by 0.5.0": {Block{Compacted: true}, true, true},
		"older, listed by 0.5.0":     {Block{}, false, true},
		"0.4.0 and 0.5.0":            {Block{Compacted: true, Form: exported.Guessed.Join(exported.Marked)}, true, true},
		"0.4.0 and 0.6.0":            {Block{Compacted: true, Form: exported.Guessed.Join(exported.Plain)}, false, true},
		"0.6.0":                      {Block{Compacted: true, Form: exported.Plain}, false, false},
	} {
		c.block.Tenant, c.block.MaxTime = "a", 10
		data, err := New(Header{}, []Block{c.block}).encode()
		require.NoError(t, err)
		got, err := decode(data)
		require.NoError(t, err)
		require.Equal(t, c.marks, got.HasMarks("a", ring.Period{Begin: 9, End: 20}), name)
		require.Equal(t, c.guesses, got.HasGuesses("a", ring.Period{Begin: 9, End: 20}), name)
		require.False(t, got.HasMarks("a", ring.Period{Begin: 10, End: 20}), name)
	}
}
