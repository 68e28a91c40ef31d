package repair

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// The departed replica has a value that the two other replicas have refused. The custodians are indexes into
// n1, n2, n4 and n5.
func TestARefusedValueOfAKeptStoreLosesAfterTheMigration(t *testing.T) {
	for _, keepers := range [][]int{{0}, {2}, {0, 1}, {0, 2}, {2, 3}} {
		t.Run(fmt.Sprint("custodians ", keepers), func(t *testing.T) {
			onCopies(t, func(t *testing.T, b *testCluster) {
				c, n3 := b.contest(false, 5, 5, 9), b.nodes[2]
				time.Sleep(6 * time.Hour)
				b.join("n4")
				b.join("n5")
				b.beginRemoval(n3)
				blocks, err := n3.DB.Empty(t.Context(), b.key)
				require.NoError(t, err)
				staying := slices.Delete(slices.Clone(b.nodes), 2, 3)
				for _, i := range keepers {
					b.keep(staying[i], n3.Store, nil, nil, blocks)
				}
				b.ApplyAt(time.Now().UnixMilli(), &clusterpb.EmptyStore{Store: uint32(n3.Store)})
				b.drop(n3)
				b.copyEpochs()
				for _, i := range keepers {
					require.False(t, b.keeps(staying[i]))
				}
				c.closeWindow()
				c.requireAnswer(5)
			})
		})
	}
}
