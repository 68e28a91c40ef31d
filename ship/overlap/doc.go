// Package overlap relates the blocks of an import to each other and to the tenant's series at the same times.
//
// A Check looks up a selection of each block's series, and reports what would change the results of queries. A Pair
// looks up every series, and leaves out the samples for times that the other server of a pair has provided. Gaps does
// so for the times that the tenant has of an export of VictoriaMetrics, and corrects its rounding. All hold
// one batch of series in memory, and store nothing, so an interrupted import has nothing to recover.
package overlap
