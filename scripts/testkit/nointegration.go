//go:build !integration

package testkit

// Integration reports whether the tests were built with the integration tag, as in make test-all.
const Integration = false
