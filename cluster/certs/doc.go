// Package certs keeps this node's certificate valid, signs those of others, and replaces the CA.
//
// A Keeper renews (keeper.go, expired.go) and signs or has signed (sign.go). Voters have the CA's key
// (cakey.go); rotation.go says how another CA takes over.
package certs
