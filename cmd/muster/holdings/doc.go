// Package holdings records which uploaded samples the members lack although they are within the retention, so that
// queries read them from the bucket. Members exchange their records, which have two parts:
//
//   - The end of each tenant's expired blocks. It is later than the retention implies if the clocks were ahead.
//   - The outages: times in which no member uploaded, according to the data directories. A block of the cluster from
//     such a time proves that the directories were restored from backups. An outage without blocks is forgotten.
//
// A node saves its record before it deletes a block and before its first upload. A crash can therefore only lengthen
// an outage, which makes queries read more blocks.
package holdings
