package listing

import (
	"slices"

	"github.com/oklog/ulid/v2"

	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/layout"
)

// This file decides whether a block is this cluster's to destroy. All four rules accept a block whose sources are in
// the upload records, or whose replica label is the cluster's ID. They differ in these points:
//
//   - A purge also accepts the replica labels that an operator has declared, but no label of a block that is newer
//     than the tenant's deletion.
//   - Retention accepts the label at any age.
//   - An erasure does not accept the label of a block that may belong to a former tenant of the same name.
//   - A sweep also accepts every block that the cluster has marked.

// verdict classifies a block by its owner.
type verdict int

const (
	foreign verdict = iota // the block belongs to another tenant, or to a newer tenant of the same name
	ours                   // the block belongs to the deleted tenant and must be marked for deletion
	others                 // the block has the tenant's name, but may hold data of another cluster or a newer tenant
)

// verdictOn returns whether the purge may mark a block that has the tenant's label.
func (of Purge) verdictOn(m catalogue.Meta, cluster string, known layout.RecordedBlocks) verdict {
	declared := m.Replica != "" && slices.Contains(of.Replicas, m.Replica)
	claimed := (declared || hasClusterLabel(&m.Block, cluster)) && of.covers(m.SourceIDs)
	return classifySources(m.SourceIDs, known, claimed)
}

// mayExpire reports whether retention may mark a block.
func mayExpire(m catalogue.Meta, cluster string, known layout.RecordedBlocks) bool {
	return classifySources(m.SourceIDs, known, hasClusterLabel(&m.Block, cluster)) == ours
}

// MayRewrite reports whether an erasure may replace a block that belongs to no deleted tenant. A block that began
// before notBeforeMs may belong to a former tenant of the same name.
func MayRewrite(b *catalogue.Block, cluster string, notBeforeMs int64) bool {
	return b.Owner != 0 || (hasClusterLabel(b, cluster) && b.FirstMs >= notBeforeMs)
}

// maySweep reports whether a sweep may delete a block once it is due. markedBy is the cluster in its deletion mark.
func maySweep(b *catalogue.Block, cluster, markedBy string) bool {
	return b.Owner != 0 || hasClusterLabel(b, cluster) || markedBy == cluster
}

func hasClusterLabel(b *catalogue.Block, cluster string) bool {
	return b.Replica != "" && b.Replica == cluster
}

// covers reports whether all blocks from which a block was compacted predate the tenant's deletion.
// Labels cannot decide this, because a newer tenant of the same name has the same labels.
func (of Purge) covers(sources []ulid.ULID) bool {
	return of.Since.IsZero() || !slices.ContainsFunc(sources, func(s ulid.ULID) bool { return s.Timestamp().After(of.Since) })
}

// classifySources determines the owner of a block from the blocks it was compacted from. A block
// that contains data of a newer tenant of the same name is never marked for deletion.
func classifySources(sources []ulid.ULID, known layout.RecordedBlocks, claimed bool) verdict {
	over, living := 0, 0
	for _, s := range sources {
		if known.Ended[s] {
			over++
		}
		if known.Live[s] {
			living++
		}
	}
	switch {
	case len(sources) > 0 && living == len(sources):
		return foreign
	case living > 0:
		return others
	case len(sources) > 0 && over == len(sources), claimed:
		return ours
	default:
		return others
	}
}
