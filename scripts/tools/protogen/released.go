package main

import (
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/bufbuild/protocompile/linker"
	"github.com/bufbuild/protocompile/walk"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// declarations returns one sorted line for each message, field, enum value and RPC. A line has
// everything that peers and stored data depend on, so a compatible change only adds lines.
func declarations(files linker.Files) []string {
	var lines []string
	for _, file := range files {
		_ = walk.Descriptors(file, func(d protoreflect.Descriptor) error { // the callback never fails
			switch d := d.(type) {
			case protoreflect.MessageDescriptor:
				lines = append(lines, fmt.Sprintf("%s message", d.FullName()))
			case protoreflect.FieldDescriptor:
				lines = append(lines, fmt.Sprintf("%s field %d %s", d.FullName(), d.Number(), fieldType(d)))
			case protoreflect.EnumValueDescriptor:
				lines = append(lines, fmt.Sprintf("%s.%s value %d", d.Parent().FullName(), d.Name(), d.Number()))
			case protoreflect.MethodDescriptor:
				lines = append(lines, fmt.Sprintf("%s rpc (%s) returns (%s)", d.FullName(),
					rpcType(d.Input(), d.IsStreamingClient()), rpcType(d.Output(), d.IsStreamingServer())))
			}
			return nil
		})
	}
	slices.Sort(lines)
	return lines
}

// fieldType describes a field's type and encoding. Packing and presence are included because they
// change the bytes from which the control state's hash is computed.
func fieldType(f protoreflect.FieldDescriptor) string {
	name := f.Kind().String()
	if m := f.Message(); m != nil {
		name = string(m.FullName())
	} else if e := f.Enum(); e != nil {
		name = string(e.FullName())
	}
	switch {
	case f.IsPacked():
		return "packed " + name
	case f.Cardinality() == protoreflect.Repeated:
		return "repeated " + name
	case f.HasOptionalKeyword():
		return "optional " + name
	case f.ContainingOneof() != nil:
		return name + " in oneof " + string(f.ContainingOneof().Name())
	}
	return name
}

func rpcType(m protoreflect.MessageDescriptor, stream bool) string {
	if stream {
		return "stream " + string(m.FullName())
	}
	return string(m.FullName())
}

// recordRelease writes the declarations of files to path, as the baseline for checkRelease.
func recordRelease(path string, files linker.Files) error {
	return os.WriteFile(path, []byte(strings.Join(declarations(files), "\n")+"\n"), 0o644)
}

// checkRelease returns an error that lists the declarations of the baseline that files no longer has.
func checkRelease(path string, files linker.Files) error {
	text, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	current := declarations(files)
	missing := slices.DeleteFunc(strings.Split(strings.TrimSpace(string(text)), "\n"), func(line string) bool {
		return slices.Contains(current, strings.TrimSpace(line))
	})
	if len(missing) > 0 {
		return fmt.Errorf("released declarations in %s were changed or removed; restore them, and add new ones instead:\n%s", path, strings.Join(missing, "\n"))
	}
	return nil
}
