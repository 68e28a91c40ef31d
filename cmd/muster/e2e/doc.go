// Package e2e tests whole nodes through their command line and their ports. Most tests run a cluster in
// this process on a virtual clock (bed_test.go); the others start the binary. Tests that need other
// programs have the build tag integration.
package e2e
