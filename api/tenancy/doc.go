// Package tenancy authenticates the tenant of each request on the write door, for writes
// and queries. Begin with Tenancy.resolve.
//
// The cluster's setting tenant_auth says what identifies a tenant:
//
//	token        Authorization: Bearer T, or Basic with T as the password
//	header       the tenant header, THANOS-TENANT, X-Scope-OrgID, or the default tenant
//	certificate  a field of the verified client certificate
//
// A tenant's token counts under each of them, and a header or certificate that names
// another tenant is refused. Other Authorization headers are ignored under header and
// certificate, because proxies forward them. A request is also refused if THANOS-TENANT and
// X-Scope-OrgID differ, or if a tenant header is repeated with different values.
//
// Requests are judged by the control state that this node has. An unknown tenant is
// accepted if writes may create it, and for queries, which find no data. Senders drop their
// samples after a refusal, so the state is confirmed by the leader first (confirm.go). If
// that is not possible, the answer is 503 and the sender retries. So it is while the cluster has
// no tenant at all: a sender may have started first.
package tenancy
