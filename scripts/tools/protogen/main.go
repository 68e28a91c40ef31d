// Protogen compiles the .proto files under a directory and writes the generated Go files next to
// them. It uses the plugins from this module's go.mod, so protoc is not needed.
//
//	go -C scripts/tools run ./protogen -root ../../proto
//
// With -record or -check it generates nothing, and writes or checks the list of released declarations.
package main

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/bufbuild/protocompile"
	"github.com/bufbuild/protocompile/linker"
	"github.com/bufbuild/protocompile/protoutil"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/pluginpb"
)

// plugin is a code generator that implements protoc's plugin protocol.
type plugin struct {
	name      string // name of a tool in this module's go.mod
	parameter string
	only      []string // names of the generated files to write; nil means all of them
}

var plugins = []plugin{
	{"protoc-gen-go", "paths=source_relative", nil},
	{"protoc-gen-go-grpc", "paths=source_relative", nil},
	// The other protocols use gRPC's standard codec. The codecs of state and command define the Raft log and the state's hash.
	{
		"protoc-gen-go-vtproto", "paths=source_relative,features=marshal+unmarshal+size",
		[]string{
			"clusterpb/command_vtproto.pb.go", "clusterpb/state_vtproto.pb.go", "infopb/info_vtproto.pb.go", "statuspb/status_vtproto.pb.go",
			"storepb/exemplars_vtproto.pb.go", "storepb/metadata_vtproto.pb.go", "storepb/store_vtproto.pb.go",
		},
	},
	// Only the messages of the write path get decoders that reference the input buffer instead of copying
	// it (unmarshal_unsafe).
	{
		"protoc-gen-go-vtproto", "paths=source_relative,features=marshal+unmarshal+unmarshal_unsafe+size",
		[]string{"peerpb/peer_vtproto.pb.go", "storepb/write_vtproto.pb.go"},
	},
}

func main() {
	root := flag.String("root", "../../proto", "directory of the .proto files")
	record := flag.String("record", "", "write the declarations to this file")
	check := flag.String("check", "", "fail if a declaration in this file was changed or removed")
	flag.Parse()
	if err := run(context.Background(), *root, *record, *check); err != nil {
		fmt.Fprintln(os.Stderr, "protogen:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, root, record, check string) error {
	names, err := protoFiles(root)
	if err != nil {
		return err
	}
	compiler := protocompile.Compiler{
		Resolver:       protocompile.WithStandardImports(&protocompile.SourceResolver{ImportPaths: []string{root}}),
		SourceInfoMode: protocompile.SourceInfoStandard,
	}
	files, err := compiler.Compile(ctx, names...)
	if err != nil {
		return fmt.Errorf("compile: %w", err)
	}
	switch {
	case record != "":
		return recordRelease(record, files)
	case check != "":
		return checkRelease(check, files)
	}
	for _, p := range plugins {
		if err := generate(ctx, p, root, names, files); err != nil {
			return fmt.Errorf("%s: %w", p.name, err)
		}
	}
	return nil
}

// protoFiles returns the sorted, slash-separated paths of the .proto files, relative to root.
func protoFiles(root string) ([]string, error) {
	var names []string
	err := filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() || !strings.HasSuffix(path, ".proto") {
			return err
		}
		rel, err := filepath.Rel(root, path)
		names = append(names, filepath.ToSlash(rel))
		return err
	})
	slices.Sort(names)
	return names, err
}

func generate(ctx context.Context, p plugin, root string, names []string, files linker.Files) error {
	req := &pluginpb.CodeGeneratorRequest{
		FileToGenerate: names,
		Parameter:      proto.String(p.parameter),
		ProtoFile:      withImports(files),
	}
	in, err := proto.MarshalOptions{Deterministic: true}.Marshal(req)
	if err != nil {
		return err
	}
	cmd := exec.CommandContext(ctx, "go", "tool", p.name)
	cmd.Stdin, cmd.Stderr = bytes.NewReader(in), os.Stderr
	out, err := cmd.Output()
	if err != nil {
		return err
	}
	var resp pluginpb.CodeGeneratorResponse
	if err := proto.Unmarshal(out, &resp); err != nil {
		return fmt.Errorf("decode the plugin's response: %w", err)
	}
	if resp.Error != nil {
		return errors.New(resp.GetError())
	}
	for _, f := range resp.File {
		if p.only != nil && !slices.Contains(p.only, f.GetName()) {
			continue
		}
		if err := os.WriteFile(filepath.Join(root, f.GetName()), []byte(f.GetContent()), 0o644); err != nil {
			return err
		}
	}
	return nil
}

// withImports returns the files and their imports in dependency order, without duplicates.
func withImports(files linker.Files) []*descriptorpb.FileDescriptorProto {
	var (
		out  []*descriptorpb.FileDescriptorProto
		seen = map[string]bool{}
		add  func(protoreflect.FileDescriptor)
	)
	add = func(fd protoreflect.FileDescriptor) {
		if seen[fd.Path()] {
			return
		}
		seen[fd.Path()] = true
		for i := range fd.Imports().Len() {
			add(fd.Imports().Get(i).FileDescriptor)
		}
		out = append(out, protoutil.ProtoFromFileDescriptor(fd))
	}
	for _, f := range files {
		add(f)
	}
	return out
}
