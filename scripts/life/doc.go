// Package life has tests in which whole nodes (Raft, gRPC over TLS, the TSDB and a bucket) run for
// days on a virtual clock, while a seed chooses faults and operator actions. docs/testing.md
// describes the checks and how to run them.
//
// Work takes no time on the virtual clock. So these tests cannot show clocks that differ, frozen
// processes, slow disks, memory limits or a crash in the middle of a step; scripts/robust and the
// crash tests of each package do.
package life
