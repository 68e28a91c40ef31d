package packed_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/tsdb/packed"
)

func TestAMalformedSpanReturnsNoValueOfThePreviousOne(t *testing.T) {
	const times, rawBits, secret = "\x00\x04\x05\x01\x08\x02\x01\x00", "\x17", 42 // four samples, from 0 to 3
	var d packed.Decoder
	require.NoError(t, d.Decode([]byte(times+rawBits+"\x54\x01\x00"), 0, 3))
	require.Contains(t, d.Bits, int64(secret))

	fourRunsOfThree := []byte(times + rawBits + "\x00\x04\x06\x00\x00\x00")
	_ = d.Decode(fourRunsOfThree, 0, 1) // a failure leaves no samples
	require.NotContains(t, d.Bits, int64(secret))
}
