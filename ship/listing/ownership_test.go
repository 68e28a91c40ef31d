package listing

import (
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/layout"
)

func TestTheOwnershipRulesDifferOnlyAsIntended(t *testing.T) {
	const cluster = "c1"
	recreated := time.UnixMilli(1_000_000) // when the tenant was deleted and created again
	before := ulid.MustNewDefault(recreated.Add(-time.Minute))
	after := ulid.MustNewDefault(recreated.Add(time.Minute))
	type allowed struct{ purge, expire, rewrite, sweep bool }
	for name, c := range map[string]struct {
		source            ulid.ULID
		recorded          bool
		replica, markedBy string
		want              allowed
	}{
		"a recorded upload":                    {source: before, recorded: true, want: allowed{purge: true, expire: true, rewrite: true, sweep: true}},
		"the label, from the former tenant":    {source: before, replica: cluster, want: allowed{purge: true, expire: true, sweep: true}},
		"the label, from the new tenant":       {source: after, replica: cluster, want: allowed{expire: true, rewrite: true, sweep: true}},
		"a declared label":                     {source: before, replica: "receive-0", want: allowed{purge: true}},
		"a declared label, after the deletion": {source: after, replica: "receive-0"},
		"marked by this cluster":               {source: before, replica: "c2", markedBy: cluster, want: allowed{sweep: true}},
		"another cluster's block":              {source: before, replica: "c2", markedBy: "c2"},
		"no label":                             {source: after},
	} {
		m := catalogue.Meta{Block: catalogue.Block{Replica: c.replica, FirstMs: int64(c.source.Time())}, SourceIDs: []ulid.ULID{c.source}}
		if c.recorded {
			m.Owner = 1
		}
		known := layout.RecordedBlocks{Ended: map[ulid.ULID]bool{c.source: c.recorded}}
		purge := Purge{Replicas: []string{"receive-0", ""}, Since: recreated}
		require.Equal(t, c.want, allowed{
			purge:   purge.verdictOn(m, cluster, known) == ours,
			expire:  mayExpire(m, cluster, known),
			rewrite: MayRewrite(&m.Block, cluster, recreated.UnixMilli()),
			sweep:   maySweep(&m.Block, cluster, c.markedBy),
		}, name)
	}
}
