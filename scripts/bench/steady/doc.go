// Package steady provides the load, the measurements and the report of make bench ONLY=steady, which measures memory
// and CPU time at an ordinary load.
//
//	series.go   defines the series and their samples
//	sender.go   sends them with remote write
//	queries.go  runs the rules and the dashboard
//	meter.go    measures processes
//	cgroup.go   limits the memory of a process
//	report.go   prints the table, and checks the limits
//
// # Parts
//
// In the part head, single nodes get 160 minutes of 200,000 series, as fast as they accept them. They restart, and then
// get a sample every 15 s: alone, beside queries, and through a head compaction. Eight minutes of late samples follow.
// All systems run at the same time. muster also runs with a budget that just fits, and must refuse no current sample
// there. Finally, each muster must return as many samples as it has acknowledged.
//
// A block duration of about two hours is chosen so that the compaction is due at the right moment. Prometheus starts
// from a copy of muster's WAL and head chunks. VictoriaMetrics keeps no history in memory, so a sample every five
// minutes replaces its first 160 minutes.
//
// The part million takes one muster with a million series through the same steps. It has a kernel memory limit of 3 GB
// and the default budget, and needs root. The part cluster measures three nodes, first idle and then with 51,000
// series. The part saturated compares the CPU time of writes with the baseline, in alternating bursts.
//
// # Method
//
// Memory is the RSS of all processes of a system, sampled twice a second. Anonymous RSS is the memory that the kernel
// cannot reclaim. File RSS consists of the binary and of mapped chunks. The limits on CPU time are relative to the
// baseline, and assume that it is release 0.7.0.
//
// PARTS selects parts; all omits million. BENCH="--steady-series N" replaces the series of head or million, and turns
// their limits off.
package steady
