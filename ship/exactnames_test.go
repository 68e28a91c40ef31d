package ship_test

import (
	"errors"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/shiptest"
	"github.com/muster-metrics/muster/tsdb/exported"
)

func TestTheBuilderDecidesWhetherABlockHasExactNames(t *testing.T) {
	for _, exact := range []bool{false, true} {
		for _, space := range []error{nil, errors.New("disk is full")} { // a full disk causes an unmerged upload
			c := shiptest.NewCluster(t, t.TempDir(), 2)
			for i, n := range c.Nodes {
				WriteOwn(t, n.Src.Dir, labels.FromStrings("__name__", "m", "exported_tenant_id", "x"))
				if exact == (i == 0) {
					n.Config().Form = func() exported.Form { return exported.Marked }
				}
				n.Config().CheckSpace = func(int64) error { return space }
			}
			_, err := c.Nodes[0].Sync(t.Context())
			require.NoError(t, err)
			want := `{__name__="m", exported_tenant_id="x"} 0 240`
			if exact {
				want = `{__name__="m", __written_names__="0,0", exported_tenant_id="x"} 0 240`
			}
			wantLines(t, opened(t, shiptest.OnlyBlock(t, c.Root())), want)
			id := shiptest.BlocksOf(t, c.Root())[0]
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
	b, all := shiptest.NewBed(t, "shop"), labelMixes()
	b.Shipper.Config().Form = func() exported.Form { return exported.Marked }
	WriteOwn(t, b.Sources[0].Dir, all...)
	b.Sync(t)
	require.Len(t, opened(t, shiptest.OnlyBlock(t, b.Root)), len(all))
}
