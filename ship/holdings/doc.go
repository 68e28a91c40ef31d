// Package holdings records which uploaded samples the members lack although they are within the retention, so that
// queries read them from the bucket. Members exchange their records, which have three parts:
//
//   - The end of each tenant's expired blocks. It is later than the retention implies if the clocks were ahead.
//   - The uploaders: the range of block IDs that each process of a member has created. The record is copied and restored
//     together with the samples, so any other ID comes from another instance of the cluster, or from after a backup.
//   - For the IDs of releases up to 0.7.0, which name no uploader, the period in which members ran such a release, and
//     the outages: times in which no member ran, according to the data directories. An outage without blocks is
//     forgotten.
//
// A node saves its record before it deletes a block and before it uses an ID. A crash or a failed write can only lose
// IDs or lengthen an outage, which makes queries read more blocks.
//
// A block of release 0.7.0 or earlier counts as the members' own if one of them ran such a release when it was
// created, and that release has not taken over the bucket since.
package holdings
