package peer

import (
	"bytes"
	"encoding/binary"
	"strings"
	"testing"

	"github.com/klauspost/compress/s2"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/muster-metrics/muster/proto/peerpb"
)

// FuzzShare compares the zero-copy codec with Go's protobuf library.
func FuzzShare(f *testing.F) {
	const n = 20
	frames := framesOf(f, n)
	id := [16]byte{1, 2, 3}
	for _, s := range []*peerpb.Share{
		{},
		{Id: 7, Tenant: "team-a", Incarnation: 1, Ring: 2, Store: id[:], Seen: 9, Need: 5, Repeat: true, TimeoutMs: 4999, Series: 20, Samples: n, Frames: frames},
		{Tenant: "ü", Frames: frames[:1]},
		{Tenant: "team-a", Packed: s2.Encode(nil, frames)},
		{Packed: s2.Encode(nil, frames)[:100]},
	} {
		raw, err := proto.Marshal(s)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(raw)
	}
	f.Add([]byte("\x0a\x01a"))
	longNumber := protowire.AppendVarint(protowire.AppendTag(nil, 11, protowire.VarintType), 1<<32|1) // a varint that overflows the share's 32-bit sample count
	f.Add(append(longNumber, longNumber...))
	f.Fuzz(func(t *testing.T, raw []byte) {
		in := &Received{}
		err := codec{}.Unmarshal(mem.BufferSlice{mem.SliceBuffer(raw)}, in)
		defer in.Release()
		want := &peerpb.Share{}
		oracleErr := proto.Unmarshal(raw, want)
		switch {
		case err == nil && oracleErr != nil:
			// The generated code accepts invalid UTF-8 (which no tenant name contains), does not
			// inspect unknown groups, and truncates overlong numbers.
			if !tooLong(raw) && !strings.Contains(oracleErr.Error(), "invalid UTF-8") && len(in.ProtoReflect().GetUnknown()) == 0 {
				t.Fatalf("took what Go's protobuf refuses: %v", oracleErr)
			}
		case err != nil && oracleErr == nil:
			// Go's protobuf library keeps unknown fields, including known field numbers with a
			// different wire type.
			if len(want.ProtoReflect().GetUnknown()) == 0 {
				t.Fatalf("refused what Go's protobuf takes: %v", err)
			}
		case err == nil && !equal(&in.Share, want):
			t.Fatalf("got %v, want %v", &in.Share, want)
		}
		if err == nil {
			checkUnpack(t, in)
		}
	})
}

// checkUnpack compares the result of Unpack with the declared size and with the S2 library's
// output.
func checkUnpack(t *testing.T, in *Received) {
	packed := in.Packed
	size, err := in.Size()
	if err != nil || size > 1<<20 {
		return
	}
	err = in.Unpack()
	if err == nil && int64(len(in.Frames)) != size {
		t.Fatalf("%d bytes of frames where %d were announced", len(in.Frames), size)
	}
	if len(packed) == 0 {
		return
	}
	want, wantErr := s2.Decode(nil, packed)
	if (err == nil) != (wantErr == nil) || !bytes.Equal(in.Frames, want) {
		t.Fatalf("unpacked %d bytes (%v), want %d (%v)", len(in.Frames), err, len(want), wantErr)
	}
}

// tooLong reports whether a field number, length or value has more bits than protobuf allows.
func tooLong(raw []byte) bool {
	for len(raw) > 0 {
		tag, n := binary.Uvarint(raw)
		if n < 0 || tag>>3 > uint64(protowire.MaxValidNumber) {
			return true
		}
		raw = raw[n:]
		if kind := protowire.Type(tag & 7); kind == protowire.VarintType || kind == protowire.BytesType {
			if _, n := binary.Uvarint(raw); n < 0 {
				return true
			}
		}
		size := protowire.ConsumeFieldValue(protowire.Number(tag>>3), protowire.Type(tag&7), raw)
		if n == 0 || size < 0 {
			return false
		}
		raw = raw[size:]
	}
	return false
}

// equal reports whether two shares are equal, ignoring unknown fields.
func equal(a, b *peerpb.Share) bool {
	a.ProtoReflect().SetUnknown(nil)
	b.ProtoReflect().SetUnknown(nil)
	return proto.Equal(a, b)
}
