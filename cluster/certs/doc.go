// Package certs renews this node's certificate, signs certificates for other nodes and clients, and
// rotates the cluster's CA.
//
// Keeper renews the certificate (keeper.go, expired.go) and signs requests or forwards them to a
// member that can (sign.go). Only Raft voters hold the CA's key (cakey.go). rotation.go describes
// the steps of a CA rotation.
package certs
