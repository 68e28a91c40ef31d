package server

import (
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/tsdb"
)

// bucketHasMarks implements store.Config.HasMarks.
func (n *Node) bucketHasMarks(key tsdb.Key, mint, maxt int64) bool {
	return n.Bucket.Catalogue.Latest().HasMarks(key.Tenant, ring.Period{Begin: mint, End: maxt})
}

// guessesNames implements admin.Config.GuessesNames.
func (n *Node) guessesNames(tenant string, mint, maxt int64) bool {
	if n.Bucket == nil {
		return n.bucketReads != nil // without a catalogue, the Store Gateways' blocks are unknown
	}
	current, doubt := n.Bucket.Catalogue.Current(tenant)
	return doubt != nil || current.HasGuesses(tenant, ring.Period{Begin: mint, End: maxt})
}
