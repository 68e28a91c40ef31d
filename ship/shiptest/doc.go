// Package shiptest has the fixtures for the tests of ship and its subpackages: blocks, buckets that fail on demand,
// one node (Bed) and several nodes (Cluster). Only tests may import it.
package shiptest
