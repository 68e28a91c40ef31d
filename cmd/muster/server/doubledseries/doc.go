// Package doubledseries keeps queries from counting series twice after a tenant enables HA
// deduplication.
//
// Deduplication removes the replica label from incoming series. The stored series that still carry
// the label would remain visible next to their successors for the five-minute lookback, so the
// Ender writes stale markers for them.
package doubledseries
