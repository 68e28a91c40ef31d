package catalogue

import (
	"encoding/binary"
	"encoding/hex"
	"hash/crc32"
	"slices"

	"github.com/oklog/ulid/v2"

	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/tsdb/exported"
)

// WithForm returns an ID that records the form of a block's series. The last four bytes become a checksum
// of the others, XORed with a code for the form. Unlike any field of meta.json, the IDs of a block's
// sources survive compaction.
func WithForm(id ulid.ULID, f exported.Form) ulid.ULID {
	code := uint32(unmarkedCode) // exported.Guessed is also safe for a mix of forms that has marks
	switch {
	case f == exported.Marked:
		code = 0
	case f.Unmarked:
		code |= uint32(f.Origins[0]<<4 | f.Origins[1])
	}
	binary.BigEndian.PutUint32(id[12:], crc32.ChecksumIEEE(id[:12])^code)
	return id
}

// unmarkedCode is the code of a form without marks, apart from one hexadecimal digit for each origin.
const unmarkedCode = 0x100

// FormOf returns the form of a block with the given sources.
func FormOf(sources ...ulid.ULID) exported.Form {
	all := exported.Plain
	for _, id := range sources {
		code := binary.BigEndian.Uint32(id[12:]) ^ crc32.ChecksumIEEE(id[:12])
		origins := [2]exported.Origin{exported.Origin(code >> 4 & 0xf), exported.Origin(code & 0xf)}
		one := exported.Guessed
		switch {
		case code == 0:
			one = exported.Marked
		case code&^0xff == unmarkedCode && slices.Max(origins[:]) <= exported.Second:
			one.Origins = origins
		}
		all = all.Join(one)
	}
	return all
}

// ReplicaFor converts a cluster's ID to the replica label of its blocks of a form, and back. Forms that
// exclude each other differ in the last two digits, so that the Compactor does not merge them, while a
// Querier drops the label. The value still looks like a cluster's ID, so other clusters of any release
// skip the blocks.
func ReplicaFor(cluster string, f exported.Form) string {
	var mask byte
	for _, o := range f.Origins {
		mask = mask<<4 | byte(max(o, exported.Last)-exported.Last)
	}
	id, err := hex.DecodeString(cluster)
	if mask == 0 || err != nil || len(id) == 0 {
		return cluster
	}
	id[len(id)-1] ^= mask
	return hex.EncodeToString(id)
}

// ReplicaPattern returns a regular expression for all results of ReplicaFor.
func ReplicaPattern(cluster string) string { return cluster[:max(len(cluster)-2, 0)] + ".." }

// HasMarks reports whether a tenant's series may have the label exported.Mark in a period.
func (c *Catalogue) HasMarks(tenant string, p ring.Period) bool {
	return slices.ContainsFunc(c.Of(tenant), func(b Block) bool {
		// The entries that release 0.5.0 made have no form.
		return !b.Form.Unmarked && (b.ExactNames || b.Compacted) && b.Period().Touches(p)
	})
}

// HasGuesses reports whether a tenant's written label names may be unknown in a period.
func (c *Catalogue) HasGuesses(tenant string, p ring.Period) bool {
	return slices.ContainsFunc(c.Of(tenant), func(b Block) bool { return b.IsLive() && !b.Form.IsExact() && b.Period().Touches(p) })
}
