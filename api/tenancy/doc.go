// Package tenancy authenticates the tenant of each write or query that arrives on the write door,
// the port that tenants use. Start reading at Authenticator.resolve.
//
// The cluster setting tenant_auth determines what identifies a tenant:
//
//	token         Authorization: Bearer T, or basic auth with T as the password
//	header        the configured tenant header, THANOS-TENANT, X-Scope-OrgID, or the default tenant
//	certificate   a field of the verified client certificate
//
// A tenant token is accepted in every mode, and the request is refused if a header or certificate
// names a different tenant. In header and certificate mode, other Authorization headers are
// ignored, because proxies forward them. A request is also refused if THANOS-TENANT and
// X-Scope-OrgID differ, or if a tenant header is repeated with different values.
//
// Before that, the client's address must be trusted unless it uses TLS and a credential, and a foreign web page may
// only query (origin.go).
//
// A token may cover several tenants (grant.go). A tenant header then selects among them.
//
// A token may be bound to labels (filter.go). Only FilteredQuery admits its reads.
//
// A token may be read-only or write-only. Handlers that store samples are wrapped by Write or
// WriteOTLP and all others by Query, which refuse a token without that access.
//
// Requests are checked against this node's copy of the control state. An unknown tenant is accepted
// for writes if writes may create tenants, and always for queries, which find no data. Senders drop
// their samples after a refusal, so the node first confirms with the leader that its state is
// current (confirm.go). If that fails, the response is 503 and the sender retries. Unauthenticated
// writes also get 503 while the cluster has no tenants at all, because a sender may have started
// first.
package tenancy
