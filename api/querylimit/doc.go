// Package querylimit limits the number of concurrent queries and the size of PromQL expressions.
// Package tsdb/budget limits their memory.
package querylimit
