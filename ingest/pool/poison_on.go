//go:build poison

package pool

// Poisoned reports whether this build overwrites all memory that is returned to a pool. A test then
// fails if code reads released memory or relies on new memory being zero. `make poison` runs the
// tests of the write path this way.
const Poisoned = true
