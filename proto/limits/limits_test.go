package limits

import (
	"reflect"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// A limit added to clusterpb.Limits but not to Resolve and Fields would be accepted but have no
// effect.
func TestEveryLimitOfTheMessageIsResolvedAndListed(t *testing.T) {
	all := (&clusterpb.Limits{}).ProtoReflect().Descriptor().Fields()
	require.Len(t, Fields(nil), all.Len())
	for i := range all.Len() {
		with := func(value int64) *clusterpb.Limits {
			l := &clusterpb.Limits{}
			l.ProtoReflect().Set(all.Get(i), protoreflect.ValueOfInt64(value))
			return l
		}
		name := string(all.Get(i).Name())
		require.Equal(t, Field{name, new(int64(7))}, Fields(with(7))[i])
		require.EqualValues(t, 7, reflect.ValueOf(Resolve(nil, with(7))).Field(i).Int(), name)
		require.Zero(t, reflect.ValueOf(Resolve(with(0), with(7))).Field(i).Int(), "the tenant's own %s wins", name)
	}
}
