// Package aged provides the data, queries and report of make bench ONLY=aged, which measures a dashboard on a
// cluster with months of samples.
//
//	exporter.go  lists the series of a node exporter
//	source.go    generates their samples
//	blocks.go    writes the samples as blocks of muster and of Prometheus
//	sender.go    sends the samples with remote write
//	queries.go   defines the dashboard, and the order of its loads
//	compare.go   compares two responses
//	report.go    prints the table, and checks the limits
//
// # Load
//
// Four node exporters are scraped every 15 s. Three nodes start with 15 days of two-hour blocks, and a filesystem
// bucket has 75 more days. In those blocks, only the 66 series that a dashboard or the SLO reads have every sample;
// the others have one in two hours, and fill the indexes. Prometheus and three VictoriaMetrics replicas have the same
// samples, fully compacted. A sender writes every series of the last one to three hours, and then each new scrape.
//
// # Method
//
// A burst is one load of the dashboard or one other query. All systems get each burst, one after the other and in
// rotating order. Its cost is the CPU time of all the system's processes, less the system's background rate
// multiplied by the burst's duration. The background rate is measured beforehand, with the sender running. The table
// has the median of the bursts' ratios to Prometheus. Each of muster's responses must equal Prometheus'.
//
// The disk per sample is measured on one replica, for two separate days in which every series has every sample.
//
// # Repeated runs
//
// PARTS selects parts, and BENCH passes these flags:
//
//   - --data DIR keeps the generated data, which is replaced every two hours. Empty DIR after changing the series.
//   - --prometheus= and --victoriametrics= leave out a system. Without Prometheus no limit or response is checked.
//   - --merge-wait limits the wait for the nodes to merge their blocks.
//   - --profiles DIR repeats each part after the measurements, and saves the nodes' CPU profiles.
package aged
