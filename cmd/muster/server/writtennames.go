package server

import (
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/exported"
)

// uploadForm implements ship.Config.Form.
func (n *Node) uploadForm() exported.Form {
	switch st := n.Cluster.State(); {
	case st.Supports(state.BlockForms):
		return exported.Plain
	case st.Supports(state.ExactNames):
		return exported.Marked
	}
	return exported.Guessed
}

// bucketHasMarks implements store.Config.HasMarks.
func (n *Node) bucketHasMarks(key tsdb.Key, mint, maxt int64) bool {
	if n.Bucket.Catalogue.Latest().HasMarks(key.Tenant, ring.Period{Begin: mint, End: maxt}) {
		return true
	}
	return n.uploadForm() == exported.Marked && n.Bucket.Shipper.HasShipped(key, mint, maxt) // the catalogue lags
}

// guessesNames implements admin.Config.GuessesNames.
func (n *Node) guessesNames(tenant string, mint, maxt int64) bool {
	if n.Bucket == nil {
		return n.bucketReads != nil // without a catalogue, the Store Gateways' blocks are unknown
	}
	current, doubt := n.Bucket.Catalogue.Current(tenant)
	return doubt != nil || current.HasGuesses(tenant, ring.Period{Begin: mint, End: maxt})
}
