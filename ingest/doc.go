// Package ingest accepts writes and acknowledges them once a quorum of replicas has stored every
// sample.
//
//	body ─▶ admit ─▶ wire ─▶ relabel ─▶ quorum ─┬─▶ replica ─────────────────▶ Storage
//	        memory,  Batch   one part   │       └─▶ peer ═══▶ other members' replica
//	        rate             per tenant │       ◀── outcomes per sample
//	                                    └─▶ account ─▶ response
//	                                        Result
//
// Each series hashes to a slot of its tenant's ring, and each slot is replicated on several stores.
// A store is the data of one member (node) of the cluster. A share is the part of a write that goes
// to one store. A sample is acknowledged, refused permanently, or deferred, which means that the
// sender must retry it.
//
// The node that receives a write coordinates it. write.go calls the stages in order, and each stage
// is a package:
//
//	view      provides the cluster state that a write needs, at one revision
//	admit     limits memory and CPU use, and reads and decompresses bodies
//	rate      enforces the tenants' rate limits
//	wire      validates the series once, and encodes them as the frames of a Batch
//	promtext  converts the text format and OpenMetrics for wire, as package otlp does for OTLP
//	relabel   applies a tenant's relabelling rules, and splits a batch by tenant
//	ha        deduplicates the samples of identical senders, such as Prometheus pairs
//	quorum    sends each replica its share, counts the responses, and resends if needed
//	replica   checks and stores this node's shares, and never forwards them
//	account   turns a Result into metrics, log lines, refusal history and the response
//
// The cluster state is passed in as a View. This package depends on neither Raft nor the disk.
package ingest
