package peer

import (
	"bytes"
	"testing"

	"github.com/klauspost/compress/s2"
	"google.golang.org/grpc/mem"

	"github.com/muster-metrics/muster/ingest/pool"
	"github.com/muster-metrics/muster/proto/peerpb"
)

func TestCodecCarriesSharesAsPlainProtobuf(t *testing.T) {
	for _, n := range []int{1, 2000} {
		frames := framesOf(t, n)
		buf := bufferOf(frames)
		out := &outgoing{
			share:  &peerpb.Share{Id: 9, Tenant: "team-a", Seen: 10, Need: 5, Samples: uint32(n), Repeat: true},
			frames: buf.B, buf: buf,
		}
		data, err := codec{}.Marshal(out)
		if err != nil {
			t.Fatal(err)
		}
		var plain peerpb.Share
		if err := plain.UnmarshalVT(data.Materialize()); err != nil || !bytes.Equal(plain.Frames, frames) || plain.Id != 9 || !plain.Repeat {
			t.Fatalf("%d series: %v", n, err)
		}
		in := &Received{}
		if err := (codec{}).Unmarshal(data, in); err != nil {
			t.Fatal(err)
		}
		data.Free()
		buf.Release() // releasing the sender's buffer is safe, because the received share has its own
		if !bytes.Equal(in.Frames, frames) || in.Tenant != "team-a" || int(in.Samples) != n {
			t.Errorf("%d series: received %d bytes of frames, want %d", n, len(in.Frames), len(frames))
		}
		in.Release()
		if in.Tenant != "team-a" {
			t.Error("the tenant's name was released with the buffer")
		}
	}
	if _, err := (codec{}).Marshal("text"); err == nil {
		t.Error("Marshal takes any type")
	}
	if err := (codec{}).Unmarshal(mem.BufferSlice{mem.SliceBuffer("\xff")}, &Received{}); err == nil {
		t.Error("Unmarshal takes any bytes")
	}
}

func TestPackedFramesArriveUnchanged(t *testing.T) {
	for _, n := range []int{1, 2000} {
		frames := framesOf(t, n)
		buf := bufferOf(frames)
		out := &outgoing{share: &peerpb.Share{Tenant: "team-a", Samples: uint32(n)}, frames: buf.B, buf: buf}
		var packer Packer
		if packed := packer.pack(buf.B, buf); packed != nil {
			buf.Release()
			out.frames, out.packed, out.buf = packed.B, true, packed
		}
		packer.Release()
		data, err := codec{}.Marshal(out)
		if err != nil {
			t.Fatal(err)
		}
		if many := n > 1; out.packed != many || many && data.Len() > len(frames)/4 {
			t.Errorf("%d series: %d bytes of frames became %d, packed %v", n, len(frames), data.Len(), out.packed)
		}
		in := &Received{}
		if err := (codec{}).Unmarshal(data, in); err != nil {
			t.Fatal(err)
		}
		data.Free()
		out.buf.Release()
		if size, err := in.Size(); err != nil || size != int64(len(frames)) {
			t.Errorf("%d series: size %d (%v), want %d", n, size, err, len(frames))
		}
		if err := in.Unpack(); err != nil || !bytes.Equal(in.Frames, frames) || int(in.Samples) != n {
			t.Errorf("%d series: received %d bytes of frames, want %d: %v", n, len(in.Frames), len(frames), err)
		}
		in.Release()
	}
}

func TestPackerCompressesTheSameFramesOnce(t *testing.T) {
	frames := framesOf(t, 2000)
	buf := bufferOf(frames)
	defer buf.Release()
	var packer Packer
	defer packer.Release()
	half := len(frames) / 2
	var last *pool.Buffer
	for _, c := range []struct {
		from, to int
		reused   bool
	}{{0, half, false}, {0, half, true}, {half, 2 * half, false}, {half, 2*half - 1, false}} {
		packed := packer.pack(buf.B[c.from:c.to], buf)
		defer packed.Release()
		got, err := s2.Decode(nil, packed.B)
		if err != nil || !bytes.Equal(got, frames[c.from:c.to]) || (packed == last) != c.reused {
			t.Errorf("%+v: got %d bytes (%v), reused: %v", c, len(got), err, packed == last)
		}
		last = packed
	}
}
