package packed

import (
	"encoding/binary"
	"math/bits"
)

// appendXOR appends the chunk that Prometheus 3 writes for some samples. It must not follow later changes of Prometheus,
// because it defines the chunks that stored spans stand for.
func appendXOR(to []byte, times, values []int64) []byte {
	to = binary.BigEndian.AppendUint16(to, uint16(len(times)))
	to = binary.AppendVarint(to, times[0])
	to = binary.BigEndian.AppendUint64(to, uint64(values[0]))
	if len(times) == 1 {
		return to
	}
	interval := times[1] - times[0]
	w := bitWriter{bytes: binary.AppendUvarint(to, uint64(interval))}
	var width, shift uint // of the range of bits that was declared last
	for i := 1; i < len(times); i++ {
		var zeros uint // the bit of an unchanged interval, which is written with the value
		if next := times[i] - times[i-1]; next != interval {
			writeIntervalChange(&w, next-interval)
			interval = next
		} else if i > 1 {
			zeros = 1
		}
		changed := uint64(values[i] ^ values[i-1])
		switch {
		case changed == 0:
			w.write(0, zeros+1)
			continue
		case changed>>shift<<shift == changed && changed>>shift>>width == 0:
			w.write(0b10, zeros+2)
		default:
			leading := uint(min(bits.LeadingZeros64(changed), 31))
			shift = uint(bits.TrailingZeros64(changed))
			width = 64 - leading - shift
			w.write(uint64(0b11<<11|leading<<6|width%64), zeros+13)
		}
		w.write(changed>>shift, width)
	}
	return w.finish()
}

func writeIntervalChange(w *bitWriter, change int64) {
	fits := func(width uint) bool { return -1<<(width-1) < change && change <= 1<<(width-1) }
	switch {
	case fits(14):
		w.write(0b10<<14|uint64(change)%(1<<14), 16)
	case fits(17):
		w.write(0b110<<17|uint64(change)%(1<<17), 20)
	case fits(20):
		w.write(0b1110<<20|uint64(change)%(1<<20), 24)
	default:
		w.write(0b1111, 4)
		w.write(uint64(change), 64)
	}
}
