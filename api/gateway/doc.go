// Package gateway reads one tenant's blocks in the bucket through Thanos Store Gateways.
//
// A shard is a list of Store Gateways that serve the same blocks. A read goes to every shard, and
// succeeds only if one gateway of each shard sends a complete response (client.go). The responses
// may overlap and may be in any order.
//
// Every request selects blocks by their external tenant label, so the tenant's matchers cannot
// reach other blocks (selection.go). Uploads rename a series' own tenant and replica labels, and
// reads restore them (renamed.go). Only raw samples are read; Client.OnlyDownsampled detects
// times for which the bucket has none.
//
// The client polls each gateway's Info service, for the cluster status and for the time ranges of
// the tenants' blocks (inventory.go). It cancels the reads of a gateway that hangs (endpoint.go).
//
// Package prom decides which times to read here, and merges the result with the members' series.
package gateway
