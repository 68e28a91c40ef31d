package state

import (
	"encoding/binary"

	"github.com/cespare/xxhash/v2"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// kind identifies an object's type. It is hashed as one byte before the object's encoding, so that
// objects of different types have different hashes even if their encodings are equal. The values are
// the field numbers of clusterpb.Record.
type kind byte

const (
	kindHeader    kind = 1
	kindCluster   kind = 2
	kindSettings  kind = 3
	kindMember    kind = 4
	kindRemoved   kind = 5
	kindStore     kind = 6
	kindRing      kind = 7
	kindTenant    kind = 8
	kindTombstone kind = 9
	kindToken     kind = 10
	kindEvent     kind = 11
	kindRequest   kind = 12
	kindPurge     kind = 20
	kindRuleFile  kind = 21
)

// object is a protobuf message in the state. These messages contain no maps, so their encoding is
// deterministic.
type object interface {
	comparable
	SizeVT() int
	MarshalToSizedBufferVT([]byte) (int, error)
}

// objectHash returns an object's contribution to State.Hash. An object that cannot be encoded is
// hashed by kind and size only, but Apply accepts no such object.
func objectHash[M object](k kind, m M) uint64 {
	size := m.SizeVT()
	buf := make([]byte, 9+size)
	buf[0] = byte(k)
	binary.LittleEndian.PutUint64(buf[1:], uint64(size))
	if _, err := m.MarshalToSizedBufferVT(buf[9:]); err != nil {
		buf = buf[:9]
	}
	return xxhash.Sum64(buf)
}

// textHash returns the part of an object's hash that depends on a release's wording. That is all of an event's hash,
// because the events' sizes decide how many of them are retained.
func textHash[M object](k kind, m M) uint64 {
	switch m := any(m).(type) {
	case *clusterpb.Event:
		return objectHash(k, m)
	case *clusterpb.Request:
		if m.GetRefusal() != "" {
			plain := copyOf(m)
			plain.Refusal = ""
			return objectHash(k, m) - objectHash(k, plain)
		}
	}
	return 0
}
