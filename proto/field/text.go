package field

import (
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// ValidText returns m if it can be encoded, and otherwise a copy whose strings are valid UTF-8. Texts from other
// systems, such as a bucket's errors, can have any encoding.
func ValidText[M proto.Message](m M) M {
	if _, err := proto.Marshal(m); err == nil {
		return m
	}
	m = proto.CloneOf(m)
	replaceInvalid(protoreflect.ValueOfMessage(m.ProtoReflect()))
	return m
}

func replaceInvalid(v protoreflect.Value) protoreflect.Value {
	switch value := v.Interface().(type) {
	case string:
		return protoreflect.ValueOfString(strings.ToValidUTF8(value, "\uFFFD"))
	case protoreflect.Message:
		for f, old := range value.Range {
			value.Set(f, replaceInvalid(old))
		}
	case protoreflect.List:
		for i := range value.Len() {
			value.Set(i, replaceInvalid(value.Get(i)))
		}
	case protoreflect.Map:
		var keys []protoreflect.MapKey
		for key := range value.Range {
			keys = append(keys, key)
		}
		for _, key := range keys {
			old := value.Get(key)
			value.Clear(key)
			value.Set(replaceInvalid(key.Value()).MapKey(), replaceInvalid(old))
		}
	}
	return v
}
