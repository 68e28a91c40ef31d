// Package admin implements the admin API: JSON over HTTP under /api/v1. It is served on the Unix
// socket and on the operator door, the listener at --http.address. The muster command line is its
// main client; openapi.json describes it for other clients.
//
// The API exposes the control state: the members, rings, tenants, tokens and settings that Raft
// replicates. Start reading at routes.go. Each route is one of three kinds:
//
//   - read: waits for a linearizable read, then returns objects from one snapshot of the control
//     state.
//   - change: becomes one command, which any node can propose to the leader. The response is sent
//     once the live nodes have applied the command.
//   - action: does more than change the state, such as init, join and recover.
//
// The package keeps no state of its own. Each API object is a translation of a control state
// object, and is defined in the file named after it. problem.go converts errors to responses.
// api/clusterstatus judges the status and the verification; status.go and verify.go gather its inputs.
//
// Authorize enforces access control for the entire operator door, including the query API.
//
// # Why unknown input is refused
//
// Unknown fields and parameters get 400. Otherwise the typo ?dryrun=true would make a real change, and If-Match on an
// unversioned object would go unchecked. Validation uses the served OpenAPI document, so the two cannot diverge. A
// reused request ID is refused too, because it would return another change's response. In return, a newer client cannot
// rely on an older cluster ignoring new fields.
package admin
