// Package trust enforces the setting trusted_networks: a client outside these networks needs TLS and a credential. Only
// the address of the connection counts, never a header. Packages tenancy and admin verify the credentials.
//
// While only loopback is trusted, a request without a credential must also have a Host header that no foreign web page
// can have. Otherwise a page could point its own DNS name at 127.0.0.1, and read the responses.
//
// Before cluster version 11 nothing is refused. The Guard then records the clients that will be refused, for the
// status (refused.go), and the public addresses that use a token without TLS, which the raise trusts (upgrade.go).
package trust
