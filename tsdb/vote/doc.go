// Package vote decides between different values that replicas have for one series and timestamp.
// Queries, repairs and uploads all use Poll, so they cannot disagree.
//
// A replica that missed the newest sample of a series stores a second value for that timestamp, even
// though the other replicas refuse the write. The acknowledged value is on a quorum, and the refused
// value is on fewer nodes. A node votes only for values that it received from a sender: if fetched
// samples counted, a repair could give the refused value a majority.
//
// A retry just before and after a move of its slot can leave a refused value on two nodes. Only a repair knows the epochs,
// and outvotes a value that had a quorum in none. Until its ruling, queries report a tie. If both nodes were also replicas
// in one epoch since the timestamp, either value can have been acknowledged, and the tie stays.
//
// A repair stores the result of a poll as rulings: chunks with one sample and a Mark, in a block of
// their own. No existing file changes, so a crash leaves either the ruling or the difference that
// caused the poll. Reads apply the rulings (Apply), which expire like other samples.
//
// # Ties
//
// Without a majority, replicas keep their values, and vote again if a replica was down. Copying waits for such
// replicas and then records the tie, so that the queries' warning outlasts the original replicas.
//
// Uploads cannot be undone, so a replica waits while a write quorum of the others is down or unreadable. It may have
// the last copy of acknowledged samples, so all waiting ends a day after the block range or after the node got its
// bucket, whichever is later, or when the node is removed. After a tie, or if its disk is too full for a merge, a
// node uploads its blocks unmerged, but without outvoted values. Removing these may use the disk's last 256 MiB.
package vote
