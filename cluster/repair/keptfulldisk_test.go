package repair

import (
	"testing"
	"time"

	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/decommission"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/oslimit"
)

// fillableDisk refuses new blocks while it is full.
type fillableDisk struct {
	*tsdb.DB
	isFull bool
}

func (d *fillableDisk) AddBlock(key tsdb.Key, write func(string) (promtsdb.BlockMeta, error)) error {
	if d.isFull {
		return oslimit.ErrDiskFull
	}
	return d.DB.AddBlock(key, write)
}

// An operator has accepted a loss of the departed store, whose blocks have the only copy of the remaining samples.
func TestAnAcceptedLossDoesNotCoverAdoptedBlocksThatAwaitDiskSpace(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestClusterWithRF(t, 3, 1)
		b.writeMinute(inClosedWindow())
		n1 := b.nodes[0]
		disk := &fillableDisk{DB: n1.DB, isFull: true}
		n1.custodian = decommission.NewCustodian(decommission.CustodianConfig{
			Dir: n1.keptDir, Store: n1.ID, Data: disk, State: b.State, Propose: b.Propose, Health: b.reports, Now: time.Now, Current: func() bool { return true },
		})
		b.serve(n1, b.server(n1))
		b.replaceN3(0, tsdb.Gap{Maxt: time.Now().UnixMilli()})
		b.acceptLoss()
		b.repair()
		require.ErrorIs(t, n1.custodian.Migrate(t.Context()), oslimit.ErrDiskFull)

		disk.isFull = false
		require.NoError(t, n1.custodian.Migrate(t.Context()))
		b.repair() // the first pass creates the tenant on n4, and the second opens it
		b.copyEpochs()
		require.False(t, b.keeps(n1))
		require.NotEmpty(t, b.samples(b.nodes[2]), "n4 is the only target of the departed store")
	})
}
