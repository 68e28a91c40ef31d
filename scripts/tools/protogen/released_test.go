package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

const releasedProto = `syntax = "proto3"; package p;
message A { int64 n = 1; B b = 2; map<string, bool> m = 3; repeated uint32 r = 4; }
message B { enum E { ZERO = 0; ONE = 1; } }
service S { rpc Get(A) returns (B); }`

func TestOnlyAdditionsAreCompatibleWithARelease(t *testing.T) {
	dir := t.TempDir()
	baseline := filepath.Join(dir, "released.txt")
	runOn := func(text, record, check string) error {
		if err := os.WriteFile(filepath.Join(dir, "p.proto"), []byte(text), 0o600); err != nil {
			return err
		}
		return run(t.Context(), dir, record, check)
	}
	if err := runOn(releasedProto, baseline, ""); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct{ from, to, broken string }{
		{"n = 1;", "n = 1; string s = 9;", ""},
		{"ONE = 1;", "ONE = 1; TWO = 2;", ""},
		{"service S {", "message C {} service S { rpc Put(C) returns (C);", ""},
		{"int64 n = 1;", "", "p.A.n field"},
		{"int64 n = 1;", "reserved 1;", "p.A.n field"},
		{"n = 1", "n = 9", "p.A.n field"},
		{"n = 1", "renamed = 1", "p.A.n field"},
		{"int64", "sint64", "p.A.n field"},
		{"int64", "optional int64", "p.A.n field"},
		{"int64 n = 1;", "oneof o { int64 n = 1; }", "p.A.n field"},
		{"B b", "A b", "p.A.b field"},
		{"B b", "repeated B b", "p.A.b field"},
		{"bool", "bytes", "p.A.MEntry.value field"},
		{"r = 4", "r = 4 [packed = false]", "p.A.r field"},
		{"ONE = 1;", "", "p.B.E.ONE value"},
		{"ONE = 1", "ONE = 2", "p.B.E.ONE value"},
		{"rpc Get(A) returns (B);", "", "p.S.Get rpc"},
		{"Get(A)", "Get(B)", "p.S.Get rpc"},
		{"returns (B)", "returns (stream B)", "p.S.Get rpc"},
		{"package p", "package q", "p.S.Get rpc"},
	} {
		err := runOn(strings.Replace(releasedProto, c.from, c.to, 1), "", baseline)
		if (err == nil) != (c.broken == "") || err != nil && !strings.Contains(err.Error(), c.broken) {
			t.Errorf("%q changed to %q: got error %v, want broken declaration %q", c.from, c.to, err, c.broken)
		}
	}
}
