// Package life has tests in which complete nodes (Raft, gRPC over TLS, the TSDB and a bucket) run
// for days on a virtual clock, with faults and operator actions chosen from a random seed.
// docs/testing.md describes the checks and how to run them.
//
// Work takes no time on the virtual clock, so these tests cannot cover clock skew, frozen
// processes, slow disks, memory limits or a crash in the middle of an operation. scripts/robust and
// each package's crash tests cover those cases.
package life
