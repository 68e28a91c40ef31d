// Package memlimit determines how much memory the process may use, and configures the Go garbage
// collector for a memory budget.
package memlimit
