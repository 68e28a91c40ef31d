// Package packed stores the float chunks of a local block in about a quarter of their bytes, and restores them byte for
// byte. docs/formats.md describes the format, which every later release must read.
//
// A span replaces consecutive XOR chunks of a series, and has one entry in the block's index. Its times and its values are
// columns, which series share if they are equal. All other chunks stay as they are, and so does an XOR chunk that would not
// be restored exactly.
//
// The reading code is part of the format: listread.go, spanread.go and xor.go. The writer's choices are not, but replicas
// compare their spans by hash, so these must not depend on the machine.
package packed
