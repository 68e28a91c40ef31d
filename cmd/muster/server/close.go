package server

import "errors"

// Close releases the resources acquired by New and Open, starting with the listeners.
func (n *Node) Close() error {
	if n.ports != nil {
		n.ports.Close()
	}
	var errs []error
	if n.Cluster != nil {
		errs = append(errs, n.Cluster.Close())
	}
	if n.bucketReads != nil {
		errs = append(errs, n.bucketReads.Close())
	}
	if n.Bucket != nil {
		n.Bucket.stopReads()
	}
	if n.Door != nil {
		n.Door.Close()
	}
	if n.ingest != nil {
		n.ingest.Close()
	}
	if n.healer != nil {
		n.healer.Close()
	}
	n.Tracing.Close()
	if n.TSDB != nil {
		errs = append(errs, n.TSDB.Close())
	}
	if n.blocks != nil {
		n.blocks.Close()
	}
	if n.Bucket != nil {
		errs = append(errs, n.Bucket.Close())
	}
	if n.ledger != nil {
		errs = append(errs, n.ledger.Close())
	}
	n.DataDir.Close()
	return errors.Join(errs...)
}
