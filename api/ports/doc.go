// Package ports binds, serves and shuts down a node's ports and its Unix socket.
//
// The write port serves tenants, the operator port the admin API, and the store port the Thanos
// StoreAPI. The member port, from package door, serves other nodes. The optional OTLP port serves
// OTLP over gRPC. The Unix socket serves the same handler as the operator port.
//
// The methods are called in the order New, Attach, Open, Serve, Shutdown, Close. In identifiers,
// metric names and log fields, a port is called a door.
package ports
