// Package listener protects a node's ports from slow, silent and excessive clients.
//
// Limited caps the number of connections and the duration of each write. Dual serves TLS and
// plaintext on one port. NewHTTPServer adds timeouts for request headers and bodies. RefusalLog
// logs refused clients without letting them flood the log.
//
// In identifiers, metric names and log fields, a port is called a door.
package listener
