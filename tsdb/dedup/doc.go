// Package dedup merges the chunks that several replicas have of a series, so that each timestamp
// appears once. Queries, repairs and uploads all use it, and therefore choose the same value when
// replicas conflict.
package dedup
