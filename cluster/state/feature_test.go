package state

import (
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// needsNoGate gives the reasons why CheckFeatures may accept a path of Command, with all fields below it.
var needsNoGate = map[string]string{
	"init":                               "it creates the cluster with the founder's version, which older releases cannot join",
	"raise_version.trusted_networks":     "the leader sends it only once every member supports the new version",
	"report_former_state.tenants.tenant": "every member supported these fields before the recovery, and a refusal would block the node's return",
}

// An older node halts at a command with an unknown field, and would apply an unknown enum value differently.
func TestCommandFieldsThatTheLastReleaseLacksNeedANewerVersion(t *testing.T) {
	changelog, err := os.ReadFile("../../CHANGELOG.md")
	require.NoError(t, err)
	lastRelease := regexp.MustCompile(`Cluster version (\d+), commit`).FindSubmatch(changelog)
	require.NotNil(t, lastRelease)
	version, err := strconv.ParseUint(string(lastRelease[1]), 10, 32)
	require.NoError(t, err)
	require.Empty(t, ungatedPaths(t, uint32(version)), "add these fields to requirementOf, or to needsNoGate with a reason")
}

func TestAFieldWithoutAGateIsFound(t *testing.T) {
	const version = ServedVersion
	ungated := ungatedPaths(t, version)
	for name, want := range map[string][]string{
		"Settings.trusted_networks": nil,
		"Command.delete_ring":       {"delete_ring"},
		"MoveCause.MOVE_RETURN":     {"begin_move.cause=MOVE_RETURN"},
		"Limits.rules": {
			"put_tenant.spec.limits.rules", "put_settings.settings.tenant_defaults.limits.rules",
			"restore_state.tenants.spec.limits.rules", "restore_state.settings.tenant_defaults.limits.rules",
		},
	} {
		require.ElementsMatch(t, slices.Concat(ungated, want), ungatedPaths(t, version, name), name)
	}
}

// ungatedPaths returns the unreleased fields and enum values of Command that CheckFeatures accepts at a cluster
// version. The names in alsoNew count as unreleased.
func ungatedPaths(t *testing.T, version uint32, alsoNew ...string) []string {
	t.Helper()
	listing, err := os.ReadFile("../../proto/released.txt")
	require.NoError(t, err)
	search := gateSearch{released: map[protoreflect.FullName]bool{}}
	for line := range strings.Lines(string(listing)) {
		name, _, _ := strings.Cut(line, " ")
		search.released[protoreflect.FullName(name)] = !slices.Contains(alsoNew, strings.TrimPrefix(name, "muster.cluster.v1."))
	}
	create := initCommand("n1", 1)
	create.ClusterVersion = version
	search.state, _ = EmptyState().Apply(1, withTime(command(create), testTime))
	require.Equal(t, version, search.state.Version())
	search.visit(nil, (&clusterpb.Command{}).ProtoReflect().Descriptor())
	return slices.Compact(search.ungated)
}

type gateSearch struct {
	state    *State
	released map[protoreflect.FullName]bool
	ungated  []string
}

// visit tries the unreleased fields and enum values in and below a message.
func (s *gateSearch) visit(parent fieldPath, message protoreflect.MessageDescriptor) {
	for i := range message.Fields().Len() {
		field := message.Fields().Get(i)
		path := append(slices.Clone(parent), field)
		element := field
		if field.IsMap() {
			element = field.MapValue()
		}
		switch {
		case needsNoGate[path.String()] != "" || slices.Contains(parent, field):
		case !s.released[field.FullName()]:
			s.try(path, nonZero(element), "")
			if field.HasPresence() && field.Message() == nil { // an explicit zero is encoded too
				s.try(path, field.Default(), "")
			}
		case element.Message() != nil:
			s.visit(path, element.Message())
		case element.Enum() != nil:
			s.visitEnum(path, element.Enum())
		}
	}
}

func (s *gateSearch) visitEnum(path fieldPath, enum protoreflect.EnumDescriptor) {
	for i := range enum.Values().Len() {
		value := enum.Values().Get(i)
		if !s.released[enum.FullName().Append(value.Name())] {
			s.try(path, protoreflect.ValueOfEnum(value.Number()), "="+string(value.Name()))
		}
	}
}

func (s *gateSearch) try(path fieldPath, value protoreflect.Value, suffix string) {
	cmd := &clusterpb.Command{}
	path.set(cmd.ProtoReflect(), value)
	name := path.String() + suffix
	if CheckFeatures(s.state, cmd) == nil && needsNoGate[name] == "" {
		s.ungated = append(s.ungated, name)
	}
}

// fieldPath leads from Command to a nested field.
type fieldPath []protoreflect.FieldDescriptor

func (p fieldPath) String() string {
	names := make([]string, len(p))
	for i, field := range p {
		names[i] = string(field.Name())
	}
	return strings.Join(names, ".")
}

// set creates the messages on the path. If the last field holds scalars, it gets the value.
func (p fieldPath) set(m protoreflect.Message, value protoreflect.Value) {
	for _, field := range p {
		switch {
		case field.IsMap() && field.MapValue().Message() != nil:
			m = m.Mutable(field).Map().Mutable(nonZero(field.MapKey()).MapKey()).Message()
		case field.IsMap():
			m.Mutable(field).Map().Set(nonZero(field.MapKey()).MapKey(), value)
		case field.IsList() && field.Message() != nil:
			m = m.Mutable(field).List().AppendMutable().Message()
		case field.IsList():
			m.Mutable(field).List().Append(value)
		case field.Message() != nil:
			m = m.Mutable(field).Message()
		default:
			m.Set(field, value)
		}
	}
}

// nonZero returns a value of a scalar field's type, or an invalid value for a message.
func nonZero(field protoreflect.FieldDescriptor) protoreflect.Value {
	return protoreflect.ValueOf(map[string]any{
		"bool": true, "string": "x", "bytes": []byte("x"), "enum": protoreflect.EnumNumber(1), "float": float32(1), "double": float64(1),
		"int32": int32(1), "sint32": int32(1), "sfixed32": int32(1), "uint32": uint32(1), "fixed32": uint32(1),
		"int64": int64(1), "sint64": int64(1), "sfixed64": int64(1), "uint64": uint64(1), "fixed64": uint64(1),
	}[field.Kind().String()])
}
