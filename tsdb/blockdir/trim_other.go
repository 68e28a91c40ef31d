//go:build !linux

package blockdir

func keepsAllocations(string) bool { return false }
