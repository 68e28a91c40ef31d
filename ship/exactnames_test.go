package ship

import (
	"errors"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/tsdb/exported"
)

func TestTheBuilderDecidesWhetherABlockHasExactNames(t *testing.T) {
	for _, exact := range []bool{false, true} {
		for _, space := range []error{nil, errors.New("disk is full")} { // a full disk causes an unmerged upload
			c := newCluster(t, t.TempDir(), 2)
			for i, n := range c.nodes {
				own(t, n.src.Dir, labels.FromStrings("__name__", "m", "exported_tenant_id", "x"))
				if exact == (i == 0) {
					n.cfg.Form = func() exported.Form { return exported.Marked }
				}
				n.cfg.CheckSpace = func(int64) error { return space }
			}
			_, err := c.nodes[0].Sync(t.Context())
			require.NoError(t, err)
			want := `{__name__="m", exported_tenant_id="x"} 0 240`
			if exact {
				want = `{__name__="m", __written_names__="0,0", exported_tenant_id="x"} 0 240`
			}
			wantLines(t, opened(t, onlyBlock(t, c.root())), want)
			id := blocksOf(t, c.root())[0]
			require.Equal(t, exact, id == catalogue.WithForm(id, exported.Marked))
		}
	}
}

// labelMixes returns a series for each subset of the names that matter for renaming and sorting.
func labelMixes() []labels.Labels {
	names := []string{"A", "__written_names__", "a", "exported_exported_tenant_id", "exported_receive_replica", "exported_tenant_id", "receive_replica", "tenant_id"}
	var all []labels.Labels
	for mix := range 1 << len(names) {
		b := labels.NewBuilder(labels.FromStrings("__name__", "m"))
		for i, name := range names {
			if mix>>i&1 == 1 {
				b.Set(name, "0,0")
			}
		}
		all = append(all, b.Labels())
	}
	return all
}

func TestExactNamesKeepEveryMixOfLabelsDistinct(t *testing.T) {
	b, all := newBed(t, "shop"), labelMixes()
	b.shipper.cfg.Form = func() exported.Form { return exported.Marked }
	own(t, b.sources[0].Dir, all...)
	b.sync(t)
	require.Len(t, opened(t, onlyBlock(t, b.root)), len(all))
}
