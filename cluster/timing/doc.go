// Package timing defines the intervals and timeouts of a node, and provides helpers for background
// loops.
package timing
