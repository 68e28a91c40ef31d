// Package pki implements the cluster's built-in certificate authority and its tokens, so that
// operators do not have to manage certificates.
//
// `cluster init` creates a CA (ECDSA P-256, valid for ten years). The CA's certificate is part of
// the replicated control state. Its key is stored only in pki/ca.key on the voters and never enters
// the Raft log. Each node creates one key, pki/node.key, keeps it for the lifetime of its data
// directory, and requests certificates for it (PKCS #10). A certificate is valid for thirty days
// and is renewed after 50 to 80 % of that time.
//
// CA rotation needs no downtime. During a rotation the cluster trusts both CAs, and the old CA
// cross-signs the new CA (Bundle.Rotated), so that clients that know only the old CA can verify
// every certificate. Once all nodes have certificates from the new CA, the old CA is removed from
// the bundle.
//
// The new CA never signs the old one: that signature would be public and outlive the old CA, so it would keep a
// stolen key valid. The old CA remains until `cert rotate-ca --finish`, because the cluster cannot know when the
// operator tokens and certificates that depend on it have been replaced. Voters receive the new key over the member
// port, and the rotation restarts if the leader is permanently lost before it has distributed that key.
//
// A certificate carries its identity as a single URI:
//
//	muster://<cluster-id>/<role>/<name>[/<incarnation>][?tenant=<id>]
//
// The role is node, reader or writer. The incarnation distinguishes successive members with the
// same name. A certificate does not prove that a node is still a member: the member port checks
// membership against the committed state, so removing a node revokes its certificate immediately.
//
// A token grants access without a certificate:
//
//	MUSTER1.<ca-hash>.<id>.<secret>   a joining node or a user (viewer, operator, admin)
//	MUSTERT1.<id>.<secret>            a tenant
//
// ca-hash is the hex SHA-256 of the CA's public key (SPKI). The holder uses it to authenticate the
// cluster before sending the token. Only the SHA-256 of a token is stored.
package pki
