// Package admin is the admin API: JSON over HTTP under /api/v1, served on the operator
// door and on the unix socket. The muster command line is its main client; openapi.json
// describes it for others.
//
// Begin with routes.go. Each route is one of three kinds:
//
//   - read: waits for a linearizable read, then shows objects of one control state.
//   - change: becomes one command, which any node proposes to the leader. It is
//     answered when the live nodes have applied it.
//   - action: does more than change the state, such as init, join and recover.
//
// The package keeps no state of its own. Each object that it shows or accepts is a
// translation of one in the control state, in the file with that object's name.
// problem.go turns errors into answers.
//
// Authorize protects the whole operator door, including the query API.
package admin
