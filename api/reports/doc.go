// Package reports implements the admin API routes that return runtime data instead of control
// state: history, blocks, running queries, senders, refused samples, differences between replicas,
// expiring blocks and relabeling trials.
//
// Most handlers fan out to all members through package fanout and merge the responses. The result
// names the members that did not respond.
package reports
