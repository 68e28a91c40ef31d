// Package scenarios implements the parts of `make robust`. Each part runs on a cluster of real
// processes (see package testbed), injects faults, and checks the responses:
//
//	consistency.go  clients change tenants while nodes fail; the history must be linearizable
//	leader.go       how long changes wait for a new leader
//	changes.go      how long changes take
//	writes.go       samples acknowledged while nodes are killed are counted afterwards
//	limits.go       tenants exceed their series limit
//	growth.go       one node joins and another leaves under load
//	storm.go        one tenant sends as fast as it can
//	heal.go         stores miss samples and are repaired from other replicas
//
// healscenarios.go defines the faults that make stores miss samples. storecheck.go compares each
// store's samples with the acknowledged samples. tenantmix.go writes for tenants whose shards differ
// and change.
//
// The consistency check consists of:
//
//	traffic.go  clients that create, change and read tenants through every node
//	faults.go   the faults injected meanwhile
//	history.go  records every call and response, and checks the order of their revisions
//	model.go    checks that the calls for each tenant are linearizable
//	remains.go  checks the data directories and logs of the killed processes
package scenarios
