// Package catalogue holds the list of the blocks in the bucket, against which reads through Store
// Gateways are checked.
//
// One member lists the bucket (listing.Inventory) and writes the result as one object. Every node polls
// that object, and keeps a copy on disk (Cache). Raft is not involved: a catalogue only describes the
// bucket, so a lost or damaged copy is replaced by the next listing.
//
// Uploads need no notification. Nodes keep a block for an hour after its upload, so a block is either
// on the nodes or in every catalogue that is younger than MaxAge.
//
// The catalogue cannot show samples that were destroyed before their upload. Every hour, the leader therefore
// commits how far the uploads are, and copies the losses after that point into their tenants.
//
// # Format
//
// The catalogue consists of lines of JSON, compressed with gzip. The first has the version (1), the cluster ID, the
// names of the tenant and replica labels, the start of the listing (listed_ms, revision), the time of recent imports
// by tenant, the blocks with a damaged or unreadable meta.json, the cluster's instance and known copies, a bad_record,
// each tenant's losses and blocks left_behind in former buckets, up to 256 blocks that deletions have emptied, until
// when each member's uploads were heard, and a hash of the bucket's locations when all members were last heard. Each
// further line is a block:
//
//   - id, min_time, max_time, resolution, bytes, uploaded_ms: from meta.json, whose modification time is modified_ms
//   - tenant, replica, stream: two external labels, and a hash of all
//   - compacted, sources, first_ms, last_ms: the number of compaction sources, and the range of their creation times
//   - uploaders: for a compacted block, each tag among its sources, with the first and last serial number
//   - owner, imported: the incarnation whose upload records list all sources, and whether it imported one. The
//     records of imports have -import in their store's name
//   - marked, covered_by: the block has a deletion mark; a raw block with all its sources, or for a downsampled block
//     the XOR of the IDs of several
//   - samples, files, digest, author: from meta.json: two counts, a hash of the sources, and the muster_instance that
//     last erased samples from it. The files' sizes were right at checked_ms
//   - fingerprint, filtered, again, also_in: from muster_content in meta.json: a hash of all series and timestamps,
//     the revision of the last applied deletion, whether the upload is repeated, and the IDs of other buckets that
//     had all its samples, except for the listed bucket
//   - values: also from muster_content, for imported blocks: a hash of all series, timestamps and values
//   - inputs: also from muster_content: hashes of the local blocks from which the samples come, if there are at most
//     128; a hash is odd if the block has all their samples
//   - erased_by, filtered_by: also from muster_content: hashes of the deletions that uploads and rewrites have
//     applied, if there are at most 16, and the instance whose upload applied some; a copy's block replaces a missing
//     block if the cluster has them all
//   - mark, orphaned, unwanted_ms: the mark's author, reason and replacement; no other block has the marked block's
//     samples; since when a mark is due
//   - no_compact: the block has a no-compact mark
//   - external: neither a receiver nor a compaction uploaded the block
//   - form: the origins on which all of the block's sources agree, and whether all sources are unmarked
//   - exact_names: whether the block records written names in the label __written_names__ instead
//
// An upload's ULID starts with a serial number: the time and a counter of one byte. The 20 bits b7c5d follow, and a
// random tag of 20 bits for the uploading process. Releases up to 0.7.0 write random bits instead.
//
// The output of an erasure or compaction has the bytes e7 a5 ed 01 after the time in its ULID. It lists that ULID as
// a source, and keeps the properties of its other sources.
//
// # Why there is a catalogue
//
// A Store Gateway omits blocks that it has not loaded, and its Series response does not name the blocks that it read.
// Package history therefore compares the gateway's blocks with the catalogue before and after each read, with two more
// calls.
//
// The catalogue is in the bucket instead of the control state, because it is large and any node can rebuild it. The
// exception is its list of lost blocks, which every node also keeps on disk. The recursive listing every 15 minutes
// takes about four S3 requests per thousand blocks.
package catalogue
