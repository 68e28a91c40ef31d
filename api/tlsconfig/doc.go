// Package tlsconfig builds the TLS configurations of a node's ports and outgoing connections.
//
// WebFile follows --web.config.file, which configures the write, operator and OTLP ports. Store
// configures the store port, which serves the Thanos StoreAPI, and authorizes its clients by their
// certificates. Cluster presents the node's certificate from the cluster CA, and Client configures
// an outgoing connection.
//
// A node's own certificate files are read for each handshake, so they can be renewed in place. They
// are read through package usertext, which accepts byte-order marks and UTF-16 and rejects a file
// that can be parsed only in part.
package tlsconfig
