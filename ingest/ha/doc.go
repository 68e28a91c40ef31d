// Package ha deduplicates the samples of identical senders, such as a pair of Prometheus servers.
// Identical senders form a group, in which one sender is preferred and the others are standbys; see
// package sendergroup.
//
// The replica label is removed from series during decoding (wire.Grouping). Each sample is then
// handled in one of five ways:
//
//	covered by another sender's samples                      acknowledged, not stored
//	from the preferred sender, or a group without one yet    stored immediately
//	from a standby, older than the tenant's failover time    stored
//	from a standby, without a timestamp                      stored
//	from a standby, more recent                              waits: the response is 503
//
// A sample is covered if a quorum of its series' replicas has samples from another sender that
// either span its timestamp without a missed scrape, or lie within 0.4 scrape intervals of it
// (replica/coverage.go). A stale marker is also covered while a standby still scrapes the series
// (replica/lastasked.go). The replicas are queried about all samples from standbys. For a preferred
// sender they are queried only about stale markers, and about late samples at times when another
// sender's samples may have been stored in its place (fills.go). For samples from before a change of
// the tenant's ring or shards, the former replicas are queried too (question.go).
//
// Replicas keep up to three contiguous runs of scrapes per series in memory, so a coverage check is cheaper than an
// append. The node that receives a write decides from a quorum of responses. If replicas decided independently, a
// replica that missed the standby's samples would store the other copy, and queries would merge both. The control
// state records until when standbys have filled gaps, with about one commit per ten minutes for such a group, so
// other backlogs need no check.
//
// Waiting samples are not buffered in this process: the standby keeps the request and retries it.
// Age is measured from the sample's timestamp, so a standby does not fall further behind with each
// request, however many series only it sends. Only after a pause does a standby wait for the
// failover time regardless of age, so that the preferred sender can deliver its backlog too
// (replica/standbys.go).
//
// Closer samples of a counter could be out of order. The preferred sender's backlog is therefore dropped where a
// standby has filled the gap.
//
// # Choosing the preferred sender
//
// The first sender of a group becomes its preferred sender. The node that receives a standby's
// writes counts the samples that the preferred sender does not cover, and proposes the standby as a
// replacement if they are the majority (choice.go). Heartbeats are not involved.
//
// A wrong choice, or one that differs between nodes, cannot lose samples: a sample is dropped only
// if a quorum has samples that cover it. After a restart, a replica determines coverage from its
// stored samples (replica/storedcoverage.go).
//
// # Edge cases
//
//   - A standby fills gaps longer than 1.4 times the series' recent scrape interval, estimated from both servers. Gaps
//     may remain in the two scrapes after a series' first, or if the preferred sender constantly misses scrapes while
//     the standby is unreachable or there are several standbys.
//   - A change of a tenant's shards or ring can store one extra sample per series.
//   - After a loss of quorum, samples of the two servers can be stored less than 0.4 intervals apart.
//   - A sample waits beyond failover, by default up to 80 s, if the preferred sender's next scrape is not due yet, or a
//     replica that is needed for the decision is down.
//   - Both copies are stored if the servers scrape more than twice failover apart, or send a scrape more than two
//     thirds of failover after it began.
//   - If two standbys send the same missing scrape simultaneously, both copies may be stored.
//   - Replicas track only in memory which sender covers which times. For earlier times, as after a restart, they
//     consult stored samples, which do not identify their sender. A series with one stored sample may then get both
//     copies. If a standby has filled a gap or the node has no leader, a late sample between two consecutive stored
//     scrapes counts as covered, even if one sender sent all three.
//   - If the preferred sender's scrape fails while the standby is unreachable, the stale marker hides the series until
//     either sender's next sample. If a standby dies just before a series ends, no marker is stored, and queries return
//     the series for five more minutes.
//   - Samples stored from a waiting request count against samples_per_second on every retry, and other tenants' samples
//     in the same Thanos router message count as acknowledged each time. Covered samples count against no limit.
//
// # Why the standby waits
//
// A standby's samples get 503 until they are covered or the failover time passes, so the spare copy stays in the
// sender's WAL. That takes about 120 extra bytes per series, less CPU time than storing both senders, and only code in
// the write path. In return, standbys routinely get 503, and samples that only a standby has are delayed by the failover
// time.
//
// Storing both copies and deduplicating later would double the active series on three replicas, and affect every read,
// compaction and repair, and the series limit. A backlog after a head compaction would go to separate blocks, which
// Thanos reads as extra samples.
package ha
