package census

import (
	"math"
	"slices"
)

// Distinct estimates the number of distinct strings with a k-minimum-values sketch: it keeps the
// lowest hashes, which lie closer together the more strings there are. Fewer than distinctHashes
// strings are counted exactly, and larger numbers have a standard error of 3%. The zero value is an
// empty set.
type Distinct struct {
	// Hashes holds the lowest hashes. It is sorted, and may be read, after a call to Count.
	Hashes []uint64
	// bound is the highest hash kept, or 0 while there are fewer than distinctHashes
	// hashes.
	bound uint64
}

const distinctHashes = 1024

// add adds the xxhash64 of a string.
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

// Merge adds the strings counted by another sketch to d.
func (d *Distinct) Merge(other Distinct) {
	for _, hash := range other.Hashes {
		d.add(hash)
	}
}

// Count returns the estimated number of distinct strings.
func (d *Distinct) Count() int64 {
	d.pack()
	if d.bound == 0 {
		return int64(len(d.Hashes))
	}
	return int64(math.Round((distinctHashes - 1) / (float64(d.bound) / math.MaxUint64)))
}
