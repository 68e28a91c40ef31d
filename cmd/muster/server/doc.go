// Package server wires the components of a muster node together and runs them. Besides the wiring it
// holds only adapters between packages that do not import each other, the readiness checks, and the
// automatic creation or joining of a cluster.
//
// New builds the components in this order. Storage and bucket use the control state, the cluster's
// configuration that Raft replicates, but only after New has returned.
//
//	data directory
//	storage      one TSDB per tenant
//	bucket       the components that exist only with object storage, which a Bucket owns
//	cluster      membership and the control state, served on the member port
//	entry        creates or joins a cluster as the flags specify
//	ingest       the write path
//	controllers  evict moved series, end doubled series, and purge deleted tenants
//	custody      evacuates this node's data when it is removed
//	repair       fetches missing samples from other replicas
//	queries      the Prometheus and Thanos APIs
//	services     the handlers behind the ports and the Unix socket
//
// Open binds the ports, Run serves until its context is canceled, and Close releases all resources.
package server
