//go:build integration

package testkit

// Integration reports whether the tests run at the level of make test-all.
const Integration = true
