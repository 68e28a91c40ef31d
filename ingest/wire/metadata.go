package wire

import (
	"bytes"
	"encoding/binary"
	"unicode/utf8"

	"github.com/cespare/xxhash/v2"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/muster-metrics/muster/proto/splitmeta"
)

// The metadata of a metric family is encoded as an entry in a frame of kind 4, whose
// only label is the family's name.
//
//	┌────────┬───────────────────────────────┬────────┐
//	│ type 1 │ length of help, a varint help │ unit … │
//	└────────┴───────────────────────────────┴────────┘

// Metadata describes a metric family.
type Metadata struct {
	// Type is the protobuf enum value of the metric type, which is the same in remote write 1.0 and
	// 2.0.
	Type               uint8
	Family, Help, Unit []byte
	// Tenant is the value of Limits.SplitLabel in the described series. It is empty in remote write 1.0, whose
	// metadata belongs to no series, and is not encoded in the frame.
	Tenant []byte
}

// metricTypes holds Prometheus' names of the metric types, indexed by their protobuf enum value.
var metricTypes = [...]string{"unknown", "counter", "gauge", "histogram", "gaugehistogram", "summary", "info", "stateset"}

// TypeName returns Prometheus' name of the type.
func (m Metadata) TypeName() string {
	if int(m.Type) < len(metricTypes) {
		return metricTypes[m.Type]
	}
	return metricTypes[0]
}

func (m Metadata) isEmpty() bool {
	return len(m.Help)+len(m.Unit) == 0 && m.Type == 0
}

const (
	// maxHelp and maxUnit are generous limits, in bytes, for the help text and unit of a metric
	// family.
	maxHelp = 8 << 10
	maxUnit = 256
	// maxTenant is the length of the longest tenant ID.
	maxTenant = 128
)

// Descriptions holds the encoded metric metadata of a batch. Metadata is routed to replicas like a
// series, but is kept apart from the samples because it is sent in separate shares.
type Descriptions struct {
	Frames []byte
	Series []Series
	// Tenants has the Metadata.Tenant of each entry in Series.
	Tenants []string
}

// Metadata returns the metadata in the current frame, or false if there is none or it is malformed.
// The result points into the frame.
func (r *Reader) Metadata() (m Metadata, ok bool) {
	if r.Kind() != Descriptors {
		return m, false
	}
	e, ok := r.entry()
	if !ok || len(e) == 0 {
		return m, false
	}
	name, rest, ok := nextString(r.labels)
	if !ok || string(name) != nameLabel {
		return m, false
	}
	if m.Family, rest, ok = nextString(rest); !ok || len(rest) > 0 || len(m.Family) == 0 {
		return m, false
	}
	m.Type = e[0]
	m.Help, m.Unit, ok = cutEntry(e[1:])
	return m, ok
}

const nameLabel = "__name__"

// describe validates and counts a metric metadata entry. It encodes a valid entry as a frame,
// unless the Limits.Describe callback filters it out.
//
// A split request repeats an entry for each tenant, so the size of such entries is no reason to refuse its samples.
// Entries beyond the limit are left for the sender's next requests.
func (w *walker) describe(m Metadata, from splitmeta.Sender) error {
	b := w.b
	if w.lim.SplitValue != "" {
		m.Tenant = bytesOf(w.lim.SplitValue)
	}
	switch {
	case m.isEmpty():
		return nil
	case !isFamilyName(m.Family), len(m.Family) > w.lim.ValueLength, len(m.Help) > maxHelp, len(m.Unit) > maxUnit,
		len(m.Tenant) > maxTenant, int(m.Type) >= len(metricTypes), !utf8.Valid(m.Help), !utf8.Valid(m.Unit):
		b.RefusedMetadata++
		return nil
	case len(m.Tenant) > 0 && w.splitBytes+w.tenantBytes >= w.lim.Bytes:
		return nil
	}
	b.Metadata++
	if from.Token != "" {
		w.family = append(from.AppendPrefix(w.family[:0], splitmeta.Described), m.Family...)
		m.Family = w.family
	}
	if w.lim.Describe != nil && !w.lim.Describe(m) {
		return nil
	}
	d := &b.Descriptions
	start := len(d.Frames)
	d.add(m)
	if len(m.Tenant) > 0 {
		w.splitBytes += len(d.Frames) - start
		w.tenantBytes += len(m.Tenant)
	}
	if len(d.Frames)-w.splitBytes > w.lim.Bytes {
		return &TooLarge{"bytes of metadata in a request", w.lim.Bytes}
	}
	return nil
}

func isFamilyName(name []byte) bool {
	return len(name) > 0 && len(name) <= MaxLabelBytes/2 && name[0] != splitmeta.Reserved[0] && utf8.Valid(name)
}

// AddWritten appends the record that a shared sender has written a metric. It ignores a name that cannot have metadata.
func (d *Descriptions) AddWritten(from splitmeta.Sender, name []byte) {
	if isFamilyName(name) {
		d.add(Metadata{Family: append(from.AppendPrefix(nil, splitmeta.Written), name...)})
	}
}

// add appends a frame for a metadata entry.
func (d *Descriptions) add(m Metadata) {
	start := len(d.Frames)
	d.Frames = append(d.Frames, make([]byte, headerBytes)...)
	d.Frames = appendString(appendString(d.Frames, []byte(nameLabel)), m.Family)
	end := len(d.Frames)
	d.Frames = append(d.Frames, 0, 0, 0, 0)
	size := 1 + protowire.SizeVarint(uint64(len(m.Help))) + len(m.Help) + len(m.Unit)
	d.Frames = append(binary.AppendUvarint(d.Frames, uint64(size)), m.Type)
	d.Frames = append(append(binary.AppendUvarint(d.Frames, uint64(len(m.Help))), m.Help...), m.Unit...)
	binary.LittleEndian.PutUint32(d.Frames[end:], uint32(len(d.Frames)-end-entriesBytes))
	hash := xxhash.Sum64(d.Frames[start+headerBytes : end])
	putHeader(d.Frames[start:], Descriptors, hash, end-start-headerBytes, 1)
	n := uint32(len(d.Series))
	d.Series = append(d.Series, Series{Hash: hash, Start: uint32(start), End: uint32(len(d.Frames)), First: n, Samples: 1})
	d.Tenants = append(d.Tenants, string(m.Tenant))
}

// describeV1 decodes a MetricMetadata message of remote write 1.0.
func (w *walker) describeV1(f fields) error {
	var m Metadata
	for f.next() {
		switch {
		case f.number == 1 && f.expect(wireVarint):
			m.Type = uint8(min(uint32(f.value), 255)) // maps negative and oversized values to an invalid type
		case f.number == 2 && f.expect(wireBytes):
			m.Family = f.bytes
		case f.number == 4 && f.expect(wireBytes):
			m.Help = f.bytes
		case f.number == 5 && f.expect(wireBytes):
			m.Unit = f.bytes
		}
	}
	if f.err != nil {
		return f.err
	}
	return w.describe(m, w.lim.Sender)
}

// describeOnce decodes the remote write 2.0 metadata of the current series in the fast path. It
// skips metadata that equals the previous series' metadata, because the series of a metric are
// usually consecutive.
func (w *walker) describeOnce(meta []byte) bool {
	b := w.b
	if len(w.meta) > 0 && bytes.Equal(meta, w.meta) && bytes.Equal(w.name, w.metaOf) && bytes.Equal(w.tenant, w.metaTenant) {
		b.Metadata++
		return true
	}
	before := b.Metadata
	var m Metadata
	if w.readMetadataV2(fields{b: meta}, &m) != nil || w.describeV2(m, w.name, w.tenant) != nil {
		return false
	}
	w.meta = nil
	if b.Metadata > before {
		w.meta, w.metaOf = meta, w.name
		w.metaTenant = w.tenant
	}
	return true
}

// readMetadataV2 decodes a remote write 2.0 Metadata message into m. Fields that the message lacks keep their values.
func (w *walker) readMetadataV2(f fields, m *Metadata) error {
	for f.next() {
		switch {
		case f.number == 1 && f.expect(wireVarint):
			m.Type = uint8(min(uint32(f.value), 255)) // maps negative and oversized values to an invalid type
		case f.number == 3 && f.expect(wireVarint):
			w.symbol(&f, &m.Help)
		case f.number == 4 && f.expect(wireVarint):
			w.symbol(&f, &m.Unit)
		}
	}
	return f.err
}

// describeV2 adds the remote write 2.0 metadata of a series with the given metric name and tenant.
func (w *walker) describeV2(m Metadata, name, tenant []byte) error {
	m.Family = familyOf(name, m.Type)
	m.Tenant = tenant
	return w.describe(m, splitmeta.Sender{})
}

// slowMetadata adds the remote write 2.0 metadata of the current series in the slow path.
func (w *walker) slowMetadata(m Metadata) error {
	if m.isEmpty() {
		return nil
	}
	var tenant []byte
	if w.lim.SplitLabel != "" {
		tenant = w.slowValue(w.lim.SplitLabel)
	}
	return w.describeV2(m, w.slowValue(nameLabel), tenant)
}

// slowValue returns the value of a label of the current series in the slow path, or nil.
func (w *walker) slowValue(name string) []byte {
	for _, l := range w.b.labels {
		if string(l.name) == name {
			return l.value
		}
	}
	return nil
}

// symbol looks up the current protobuf field's value in the remote write 2.0 symbol
// table, and stores the string in *to.
func (w *walker) symbol(f *fields, to *[]byte) {
	s := w.symbols
	ref := uint32(f.value)
	if uint64(ref) >= uint64(len(s.at)) {
		f.err = malformed(f.end-len(f.b), "symbol reference %d out of range (%d symbols) in metadata", ref, len(s.at))
		return
	}
	*to = s.get(ref)
}

// suffixes lists, by metric type, the suffixes of series names that are not part of the family
// name.
var suffixes = [len(metricTypes)][]string{
	3: {"_bucket", "_count", "_sum"},
	4: {"_bucket", "_gcount", "_gsum", "_count", "_sum"},
	5: {"_count", "_sum"},
}

// familyOf returns the metric family of a series.
func familyOf(name []byte, kind uint8) []byte {
	if int(kind) >= len(suffixes) {
		return name
	}
	for _, s := range suffixes[kind] {
		if cut := len(name) - len(s); cut > 0 && string(name[cut:]) == s {
			return name[:cut]
		}
	}
	return name
}
