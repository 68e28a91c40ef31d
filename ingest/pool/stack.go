package pool

// appendStack is a little less than the stack size, in bytes, that an append to the TSDB needs.
const appendStack = 12 << 10

// GrowStack grows the stack of a new goroutine to the size that storing a share needs. Otherwise the
// stack doubles several times in deeply nested calls, and the runtime adjusts every frame each time.
//
//go:noinline
func GrowStack() { reserveStack(false) }

// reserveStack has a large stack frame, but touches it only if use is true.
//
//go:noinline
func reserveStack(use bool) byte {
	if use {
		var frame [appendStack]byte
		return firstByte(frame[:])
	}
	return 0
}

//go:noinline
func firstByte(b []byte) byte { return b[0] }
