package census

import (
	"math"
	"slices"
)

// Distinct estimates how many different texts it was given. It keeps the lowest hashes: the
// closer they lie together, the more texts there were. Fewer than distinctHashes texts are
// counted exactly, more with a standard error of 3 %. The zero value is empty.
type Distinct struct {
	// Hashes may be read after Count, in ascending order.
	Hashes []uint64
	// bound is the highest of distinctHashes hashes; 0: there were not that many yet.
	bound uint64
}

const distinctHashes = 1024

// add adds the xxhash64 of a text.
func (d *Distinct) add(hash uint64) {
	if d.bound != 0 && hash >= d.bound {
		return
	}
	if d.Hashes = append(d.Hashes, hash); len(d.Hashes) >= 2*distinctHashes {
		d.pack()
	}
}

func (d *Distinct) pack() {
	slices.Sort(d.Hashes)
	d.Hashes = slices.Compact(d.Hashes)
	if len(d.Hashes) >= distinctHashes {
		d.Hashes = d.Hashes[:distinctHashes]
		d.bound = d.Hashes[distinctHashes-1]
	}
}

// Merge adds the texts that another Distinct was given.
func (d *Distinct) Merge(other Distinct) {
	for _, hash := range other.Hashes {
		d.add(hash)
	}
}

// Count estimates the number of different texts.
func (d *Distinct) Count() int64 {
	d.pack()
	if d.bound == 0 {
		return int64(len(d.Hashes))
	}
	return int64(math.Round((distinctHashes - 1) / (float64(d.bound) / math.MaxUint64)))
}
