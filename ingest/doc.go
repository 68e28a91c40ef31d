// Package ingest accepts writes and answers when a quorum of replicas has stored every sample.
//
//	body ─▶ admit ─▶ wire ─▶ relabel ─▶ quorum ─┬─▶ replica ─────────────────▶ Storage
//	        room     Batch   a part for │       └─▶ peer ═══▶ other members' replica
//	        rate             each tenant│       ◀── outcomes per sample
//	                                    └─▶ account ─▶ answer
//	                                        Result
//
// The node that a write reaches coordinates it. write.go is its path from the top to the bottom. Each stage
// is a package, and passes a value to the next:
//
//	view      what a write has to know of the cluster, at one revision
//	admit     bounds memory and cores, and reads and decompresses bodies
//	rate      enforces the limits per second
//	wire      checks the series once, and converts them to frames: a Batch
//	relabel   applies a tenant's rules, and divides a batch among tenants
//	ha        takes out what a standby sent that need not be stored, or not yet
//	quorum    sends each replica its share, counts their answers, and sends again
//	replica   judges and stores the shares of this node. It never forwards one
//	account   a Result becomes metrics, log lines, the owner's history, and the answer
//
// The state of the cluster arrives as a View. This package knows neither Raft nor a disk.
package ingest
