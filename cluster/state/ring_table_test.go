package state

import (
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

// TestSnapshotKeepsAllFieldsOfARing checks that every field of a ring survives a snapshot. An
// omitted field would be lost on restart. Losing the record of forgotten epochs, for example, would
// mark incomplete query results as complete.
func TestSnapshotKeepsAllFieldsOfARing(t *testing.T) {
	table, err := ring.Empty(4, 2, 7, 7000)
	if err != nil {
		t.Fatal(err)
	}
	spec := &clusterpb.Ring{}
	fields := spec.ProtoReflect().Descriptor().Fields()
	for i := range fields.Len() {
		if f := fields.Get(i); f.Name() != "table" {
			spec.ProtoReflect().Set(f, someValue(spec.ProtoReflect(), f))
		}
	}
	want := proto.CloneOf(spec)
	got, err := ringOf((&Ring{Spec: spec, Table: table}).record())
	if err != nil {
		t.Fatal(err)
	}
	if !proto.Equal(got.Spec, want) {
		t.Errorf("written as\n%v\nread as\n%v", want, got.Spec)
	}
	if got.Table.Sum() != table.Sum() || got.Table.Slots() != 4 {
		t.Errorf("the table has the sum %x, read %x", table.Sum(), got.Table.Sum())
	}
}

// someValue returns a non-default value for the field.
func someValue(m protoreflect.Message, f protoreflect.FieldDescriptor) protoreflect.Value {
	if f.IsList() {
		list := m.NewField(f).List()
		list.Append(protoreflect.ValueOfString("some"))
		return protoreflect.ValueOfList(list)
	}
	switch f.Kind() {
	case protoreflect.StringKind:
		return protoreflect.ValueOfString("some")
	case protoreflect.Uint32Kind:
		return protoreflect.ValueOfUint32(1)
	case protoreflect.Uint64Kind:
		return protoreflect.ValueOfUint64(1)
	case protoreflect.Int64Kind:
		return protoreflect.ValueOfInt64(1)
	case protoreflect.EnumKind:
		return protoreflect.ValueOfEnum(1)
	default:
		return m.NewField(f)
	}
}
