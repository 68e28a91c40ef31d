// Package timing has the intervals and time limits of a node, and runs loops by them.
package timing
