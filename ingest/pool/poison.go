//go:build !poison

package pool

// Poisoned reports whether this build overwrites all memory that is returned to a pool.
const Poisoned = false
