package catalogue

import (
	"encoding/binary"
	"slices"

	"github.com/oklog/ulid/v2"

	"github.com/muster-metrics/muster/ring"
)

// The ID of an upload names the process that created it, because only the IDs of a block's sources survive a Thanos
// Compactor. After the time, it has a counter of 8 bits, uploadMarker and a tag of 20 bits each, and room for WithForm.
const (
	counterBits  = 8
	tagBits      = 20
	uploadMarker = 0xb7c5d
	// MaxTag is the highest tag of a process.
	MaxTag = 1<<tagBits - 1
)

// Uploader describes the blocks that one process has uploaded, or a block's sources among them.
type Uploader struct {
	// Tag is the process' random number. It is 0 for imports, other systems, and releases up to 0.7.0.
	Tag uint32 `json:"tag,omitzero"`
	// First and Last are the lowest and the highest serial number, which consists of an ID's time and counter.
	First int64 `json:"first"`
	Last  int64 `json:"last"`
}

// SerialAt returns the first serial number of a Unix millisecond.
func SerialAt(ms int64) int64 { return ms << counterBits }

// Period returns the period in which the IDs were created.
func (u Uploader) Period() ring.Period {
	return ring.Period{Begin: u.First >> counterBits, End: u.Last >> counterBits}
}

// LastID returns the block ID with the highest serial number.
func (u Uploader) LastID() (id ulid.ULID) {
	binary.BigEndian.PutUint64(id[:], uint64(u.Last)<<8)
	binary.BigEndian.PutUint64(id[7:], (uploadMarker<<tagBits|uint64(u.Tag))<<24)
	return id
}

// uploaderOf reverses LastID.
func uploaderOf(id ulid.ULID) Uploader {
	serial := int64(binary.BigEndian.Uint64(id[:]) >> 8)
	u := Uploader{First: serial, Last: serial}
	if bits := binary.BigEndian.Uint64(id[7:]) >> 24; bits>>tagBits == uploadMarker {
		u.Tag = uint32(bits & MaxTag)
	}
	return u
}

// uploadersOf returns Block.Uploaders for sorted sources.
func uploadersOf(sources []ulid.ULID) (all []Uploader) {
	for _, id := range sources {
		u := uploaderOf(id)
		if i := slices.IndexFunc(all, func(o Uploader) bool { return o.Tag == u.Tag }); i >= 0 {
			all[i].Last = u.Last
		} else {
			all = append(all, u)
		}
	}
	if len(all) == 1 && all[0].Tag == 0 {
		return nil
	}
	return all
}

// AnyUploader reports whether an uploader of the block's sources matches.
func (b *Block) AnyUploader(matches func(Uploader) bool) bool {
	if len(b.Uploaders) > 0 {
		return slices.ContainsFunc(b.Uploaders, matches)
	}
	if u := uploaderOf(b.ID); !b.Compacted && u.Tag != 0 {
		return matches(u)
	}
	return matches(Uploader{First: SerialAt(b.FirstMs), Last: SerialAt(b.LastMs)})
}
