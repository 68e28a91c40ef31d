// Package journal makes the appends to the logs of many TSDBs durable with one sync.
//
// A source is the directory of one TSDB. A round copies the bytes that the logs of its sources have gained into
// the newest journal file, as one batch, and syncs that file. A checkpoint fsyncs the sources and removes the
// files. If a source was not fsynced, as after a crash, the checkpoint first writes its bytes back.
//
// A source fsyncs its own logs whenever the journal cannot cover them: for the first bytes of a segment, whose
// directory entry must become durable, while the journal is full, and from a failed round to the next checkpoint.
//
// # Format
//
// A file is named <number>-<since>, where since is the time, in Unix milliseconds, before which all writes were
// fsynced when the file was created. It has batches, followed by zeros. The zeros are written ahead, so that most
// syncs change no metadata. Integers are little-endian.
//
//	batch    "mjb1", CRC-32C of the rest (4 bytes), length of the records (4), records
//	record   length of the name (2), offset (8), length of the data (4), name, data
//
// The name is <source>/<log>/<segment>, and the offset is that of the first new byte. The data begins with an
// anchor: the 32 bytes before the offset, or all of them if there are fewer. A record is written back only into an
// existing segment that has the anchor, so it neither recreates a deleted file nor changes another one of that name.
//
// Files are not reused. That would save writing the zeros, but would keep the bytes of erased series.
//
// # Crashes
//
//   - During a round: the last batch may be torn, and is ignored. None of its writes was acknowledged.
//   - During a checkpoint: a file is removed only after its bytes are durable in the segments. Writing them
//     back again changes nothing, because segments only grow until the source has been released.
//
// An invalid batch before a valid one is therefore damage, and is reported as a loss.
package journal
