package wire

import (
	"bytes"
	"encoding/binary"
	"math"
)

// WalkV2 is like WalkV1 for a decompressed remote write 2.0 body (io.prometheus.write.v2.Request).
// Equal series get equal bytes in both versions. The whole request fails if the first symbol is not
// the empty string, or if references are out of range or unpaired, because then no reference can be
// trusted.
//
// Start timestamps are ignored unless Limits.Starts is set.
//
// https://prometheus.io/docs/specs/prw/remote_write_spec_2_0/
func WalkV2(body []byte, lim Limits, b *Batch) error {
	if uint64(len(body)) > math.MaxUint32 {
		return &TooLarge{"bytes of body in a request", math.MaxUint32}
	}
	w := walker{b: b, lim: unlimited(lim), symbols: &b.symbols}
	if err := w.table(body); err != nil {
		return err
	}
	f := fields{b: body, end: len(body)}
	for len(f.b) > 0 {
		if !fastField(&f) && !f.next() {
			return f.err
		}
		if f.number == 5 {
			if err := w.walkSeries(f.bytes, f.end-len(f.b)); err != nil {
				return err
			}
		}
	}
	return nil
}

// fastField reads a length-delimited field if its tag and length have the usual encoding.
func fastField(f *fields) bool {
	b := f.b
	if len(b) < 2 || b[0]&7 != wireBytes || b[0] >= 0x80 || b[0] < 8 {
		return false
	}
	n, k := uint64(b[1]), 1
	if n >= 0x80 {
		if n, k = binary.Uvarint(b[1:]); k <= 0 {
			return false
		}
	}
	b2 := b[1+k:]
	if n > uint64(len(b2)) {
		return false
	}
	f.number, f.wire = int32(b[0]>>3), wireBytes
	f.bytes, f.b = b2[:n:n], b2[n:]
	return true
}

// table reads the symbol table of a remote write 2.0 request in a separate pass. Symbols
// may appear anywhere in the body, but are needed before the first series.
func (w *walker) table(body []byte) error {
	s := w.symbols
	s.body, s.ascii = body, true
	f := fields{b: body, end: len(body)}
	for len(f.b) > 0 {
		at := len(body) - len(f.b)
		if !fastField(&f) && !f.next() {
			return f.err
		}
		switch f.number {
		case 1, 3:
			return malformed(at, "remote write 2.0 request contains field %d of prometheus.WriteRequest", f.number)
		case 4, 5:
			if !f.expect(wireBytes) {
				return f.err
			}
		}
		if f.number == 4 {
			if err := s.add(at + varintEnd(body[at:])); err != nil {
				return err
			}
			if 4*len(s.at) > w.lim.Bytes {
				return &TooLarge{"bytes of symbols in a request", w.lim.Bytes}
			}
		}
	}
	return nil
}

// fastV2 handles a series in the encoding that all known senders use. For any other series it
// changes nothing and returns false, and the slow path takes over.
func (w *walker) fastV2(ts []byte) bool {
	b := w.b
	if len(ts) < 2 || ts[0] != 0x0a {
		return false
	}
	p, n := 2, int(ts[1])
	if n >= 0x80 {
		if len(ts) < 3 || ts[2] >= 0x80 {
			return false
		}
		p, n = 3, n&0x7f|int(ts[2])<<7
	}
	if n > len(ts)-p {
		return false
	}
	start := b.begin(len(ts))
	if w.fastRefs(ts[p : p+n]) {
		labels := len(b.Frames) - start - headerBytes
		rest, n, ok := w.fastSamples(ts[p+n:])
		if ok && w.fastRest(rest) {
			w.finish(start, labels, n)
			return true
		}
	}
	b.Frames = b.Frames[:start]
	return false
}

// fastRefs resolves label references and appends the labels to the frame. Symbols of up to 127
// bytes have the same length prefix in protobuf and in a frame.
func (w *walker) fastRefs(refs []byte) bool {
	body, at := w.symbols.body, w.symbols.at
	dst := w.b.Frames
	labels, names, named := len(dst), 0, w.lim.AllowNoName
	w.name = nil // clears the previous series' metric name
	w.tenant = nil
	var prev []byte
	for i := 0; i < len(refs); {
		n, k := shortRef(refs, i)
		v, l := shortRef(refs, k)
		if k == 0 || l == 0 || n >= uint32(len(at)) || v >= uint32(len(at)) {
			return false
		}
		i = l
		from := at[n]
		size := uint32(body[from])
		if size == 0 || size >= 0x80 || int(size) > w.lim.NameLength {
			return false
		}
		name := body[from+1 : from+1+size]
		if bytes.Compare(prev, name) >= 0 {
			return false
		}
		prev = name
		names++
		metric := string(name) == nameLabel
		named = named || metric
		if string(name) == w.lim.SplitLabel {
			w.tenant = w.symbols.get(v)
		}
		dst = append(dst, body[from:from+1+size]...)
		from = at[v]
		if size = uint32(body[from]); size < 0x80 {
			if size == 0 || int(size) > w.lim.ValueLength {
				return false
			}
			if metric {
				w.name = body[from+1 : from+1+size]
			}
			dst = append(dst, body[from:from+1+size]...)
			continue
		}
		value := w.symbols.get(v)
		if len(value) == 0 || len(value) > w.lim.ValueLength || len(value) > maxString {
			return false
		}
		if metric {
			w.name = value
		}
		dst = appendString(dst, value)
		if len(dst)-labels > MaxLabelBytes {
			w.work += len(dst) - labels
			return false
		}
	}
	w.b.Frames = dst
	w.work += len(dst) - labels
	return named && names <= w.lim.Names && len(dst)-labels <= MaxLabelBytes &&
		(w.symbols.ascii || validUTF8(dst[labels:]))
}

// shortRef decodes a symbol reference, a varint of up to three bytes, and returns it with its end
// offset. The offset is 0 if the varint is longer or truncated.
func shortRef(refs []byte, i int) (ref uint32, end int) {
	if i >= len(refs) {
		return 0, 0
	}
	if c := refs[i]; c < 0x80 {
		return uint32(c), i + 1
	}
	if i+1 < len(refs) && refs[i+1] < 0x80 {
		return uint32(refs[i]&0x7f) | uint32(refs[i+1])<<7, i + 2
	}
	if i+2 < len(refs) && refs[i+2] < 0x80 {
		return uint32(refs[i]&0x7f) | uint32(refs[i+1]&0x7f)<<7 | uint32(refs[i+2])<<14, i + 3
	}
	return 0, 0
}

// fastRest reads the metadata that follows the samples. Series with exemplars take the slow path.
func (w *walker) fastRest(s []byte) bool {
	var meta []byte
	for len(s) > 0 {
		f := fields{b: s}
		if !fastField(&f) || f.number != 5 || len(meta) > 0 {
			return false
		}
		meta = f.bytes
		s = f.b
	}
	return len(meta) == 0 || w.describeOnce(meta)
}
