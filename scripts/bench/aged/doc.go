// Package aged provides the data, queries and report of make bench ONLY=aged, which measures a dashboard and
// SLOs on a cluster with months of samples.
//
//	exporter.go  lists the series of a node exporter
//	source.go    generates their samples
//	blocks.go    writes the samples as blocks of muster and of Prometheus
//	sender.go    sends the samples with remote write
//	queries.go   defines the dashboard, and the order of its loads
//	slo.go       defines the series, queries and rules of SLOs
//	packed.go    defines the queries and limits of packed blocks
//	compare.go   compares two responses
//	report.go    prints the table, and checks the limits
//
// The files heavy.go and heavyqueries.go define the series and the queries of make bench ONLY=heavy.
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
// # SLOs
//
// PARTS=slo has a separate dataset: 31 days, of which 16 are only in the bucket, with a sample every 30 s. It has 200
// counters with resets, 20 error ratios and 20 series of up. Each case is also a part of its own, such as slo-rule.
// The ratios and limits refer to a second cluster that runs BASELINE, which should be muster 0.8.0. Each of muster's
// responses must equal the baseline's and Prometheus' in every bit. Two bursts that are not measured precede a
// repeated query, because a node caches a selector at its second query.
//
// The cost of a rule is the CPU time between the start and the end of an evaluation, as /api/v1/rules reports them.
// The systems evaluate the rule during the same period. The last recorded result must equal the other systems'
// response to the rule's query. VictoriaMetrics has no rules.
//
// PARTS=slo-memory gives a single node the default budget of a machine with 1 GiB, so that one cache gets all
// entries. A group of 100 rules reads four weeks of 20,000 series, with a sample every 30 minutes, and the sender
// writes each series every minute. Four graphs are refreshed after each evaluation; together with the rules, they
// exceed the cache. No rule or write may fail, the peak of anonymous memory must stay within the budget, the rules must
// cost no more than on the baseline, and the graphs must still come from the cache.
//
// # Packed blocks
//
// PARTS=packed measures the size of packed blocks and the cost of reading them, on one node (packed-1) and on three
// (packed-3). The ratios and limits refer to BASELINE, which should be muster 0.9.0, and each of muster's responses must
// equal the baseline's in every bit. With another baseline the table is still complete; ignore its missed ratios.
//
// The clusters have no bucket and no sender. They first get the 15 local days, for a dashboard of 15 days that ends four
// hours ago and a dashboard of one hour five days ago. New clusters then get the two dense days, for the bytes per
// sample and for ten instant queries of all 2,096 series. The measurement starts when all nodes have merged their blocks
// and muster has packed each block that is older than a day, and fails if that takes longer than --merge-wait.
//
// Requests are sent one at a time. TIMES rounds follow one round that is not measured, and each round has other queries.
// VictoriaMetrics runs without its result cache, because it would align the rounds' ranges and reuse their results.
//
// # Repeated runs
//
// PARTS selects parts, and BENCH passes these flags:
//
//   - --data DIR keeps the generated data, which is replaced every two hours. Empty DIR after changing the series.
//   - --prometheus= and --victoriametrics= leave out a system. Without Prometheus no limit or response is checked.
//     The SLOs and packed blocks need only a baseline for that.
//   - --victoria-metrics names VictoriaMetrics' single-node binary, which runs if its cluster is not installed.
//   - --merge-wait limits the wait for the nodes to merge their blocks.
//   - --profiles DIR repeats each part after the measurements, and saves the nodes' CPU profiles.
package aged
