package state

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cespare/xxhash/v2"
	"google.golang.org/protobuf/proto"
	"pgregory.net/rapid"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// releasedIn has a file for each release, named after its commit: random histories of
// commands, and the hash of the state after each command. The file of a release is never
// changed. To add one for a new release, run this test in its checkout (copy this file
// there if it is missing):
//
//	MUSTER_RELEASE=NAME go test ./cluster/state -run TestEachReleaseAppliesTheSame
const releasedIn = "testdata/released"

// applied records a command that a release has applied, and the resulting state hash.
type applied struct {
	rev  uint64
	cmd  []byte
	hash uint64 // hash of the state after the command
}

// TestEachReleaseAppliesTheSame replays what earlier releases have applied, including
// refused commands. During an upgrade nodes of both releases form one cluster, and their
// states must never differ.
func TestEachReleaseAppliesTheSame(t *testing.T) {
	testkit.Long(t)
	if name := os.Getenv("MUSTER_RELEASE"); name != "" {
		recordReleased(t, filepath.Join(releasedIn, name+".log.gz"))
	}
	files, err := filepath.Glob(filepath.Join(releasedIn, "*.log.gz"))
	if err != nil || len(files) == 0 {
		t.Fatalf("no release is here: %v", err)
	}
	for _, file := range files {
		t.Run(strings.TrimSuffix(filepath.Base(file), ".log.gz"), func(t *testing.T) {
			accepted, commands, s := map[string]bool{}, 0, EmptyState()
			for _, a := range readApplied(t, file) {
				cmd, err := ParseCommand(a.cmd)
				if err != nil {
					t.Fatal(err)
				}
				if a.rev == 1 {
					s = EmptyState()
				}
				was := s.Version()
				next, res := s.Apply(a.rev, cmd)
				if got := stateSum(t, next); got != a.hash {
					t.Fatalf("the state differs in cluster version %d at revision %d after %v, answered with %v\n%s", was, a.rev, cmd, res.Refusal, objects(next))
				}
				s = next
				commands++
				if res.Refusal == nil {
					accepted[fmt.Sprintf("%T", cmd.GetChange())] = true
				}
			}
			if commands < 1000 || len(accepted) < 36 {
				t.Errorf("%d commands, of %d kinds some were accepted: the file is cut short", commands, len(accepted))
			}
		})
	}
}

// stateSum returns the hash of the state's encoded snapshot. Unlike the incrementally maintained
// State.Hash, it also covers an object whose hash was mistakenly never added.
func stateSum(t testing.TB, s *State) uint64 { return xxhash.Sum64(encoded(t, s)) }

func readApplied(t *testing.T, file string) []applied {
	t.Helper()
	f, err := os.Open(file)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	z, err := gzip.NewReader(f)
	if err != nil {
		t.Fatal(err)
	}
	in := bufio.NewReader(z)
	var out []applied
	for {
		rev, err := binary.ReadUvarint(in)
		if errors.Is(err, io.EOF) {
			return out
		}
		size, sizeErr := binary.ReadUvarint(in)
		rest := make([]byte, size+8)
		_, restErr := io.ReadFull(in, rest)
		if err := errors.Join(err, sizeErr, restErr); err != nil {
			t.Fatal(err)
		}
		out = append(out, applied{rev, rest[:size], binary.LittleEndian.Uint64(rest[size:])})
	}
}

// recordReleased writes a file of random command sequences and the state hashes that this release
// computes for them, starting from each supported cluster version.
func recordReleased(t *testing.T, file string) {
	t.Helper()
	var out bytes.Buffer
	z := gzip.NewWriter(&out)
	for i := range 60 {
		version := uint32(i) % (NewestVersion + 1)
		for _, a := range rapid.Custom(func(rt *rapid.T) []applied { return releasedHistory(t, rt, version) }).Example(i) {
			line := binary.AppendUvarint(binary.AppendUvarint(nil, a.rev), uint64(len(a.cmd)))
			if _, err := z.Write(binary.LittleEndian.AppendUint64(append(line, a.cmd...), a.hash)); err != nil {
				t.Fatal(err)
			}
		}
	}
	if err := errors.Join(z.Close(), os.MkdirAll(filepath.Dir(file), 0o750), os.WriteFile(file, out.Bytes(), 0o600)); err != nil {
		t.Fatal(err)
	}
}

// releasedHistory applies random commands to a new cluster at the given cluster version, and returns
// each command with the resulting state hash.
func releasedHistory(t *testing.T, rt *rapid.T, version uint32) []applied {
	s, now := EmptyState(), testTime
	var out []applied
	apply := func(change proto.Message) {
		cmd := withTime(command(change), now)
		placeSomehow(rt, s, cmd)
		rev := uint64(len(out) + 1)
		// Set a request ID, so that the result and its refusal text become part of the state.
		cmd.RequestId = binary.BigEndian.AppendUint64(make([]byte, 8), rev)
		if rapid.IntRange(0, 19).Draw(rt, "expects") == 0 {
			cmd.ExpectedVersion = new(rapid.Int64Range(-2, int64(rev)).Draw(rt, "version"))
		}
		b, err := EncodeCommand(cmd)
		if err != nil {
			t.Fatal(err)
		}
		s, _ = s.Apply(rev, cmd)
		out = append(out, applied{rev, b, stateSum(t, s)})
	}
	create := initCommand("n1", 2)
	create.ClusterVersion = version
	for _, change := range []proto.Message{
		create, nodeToken("join-n2", now+Day), nodeToken("join-n3", now+Day),
		joining("n2", "n2/a", false), &clusterpb.ActivateMember{Name: "n2"}, &clusterpb.PutTenant{Id: "a"},
	} {
		apply(change)
	}
	for range 80 {
		now += rapid.Int64Range(-1000, 3*hour).Draw(rt, "pause")
		switch rapid.IntRange(0, 3).Draw(rt, "whose") {
		case 0:
			apply(proto.Clone(rapid.SampledFrom(everyChange()).Draw(rt, "plain")))
		case 1:
			apply(wideChange(rt, s))
		default:
			apply(anyChange(rt, s, now))
		}
	}
	return out
}

// wideChange returns random commands with fields that anyChange leaves out.
func wideChange(rt *rapid.T, s *State) proto.Message {
	number := func(label string) *int64 {
		return sampled(rt, label, nil, nil, new(int64(0)), new(int64(-1)), new(5*minute), new(3*Day), new(int64(1)<<60))
	}
	spec := &clusterpb.TenantSpec{RetentionMs: number("retention"), OutOfOrderWindowMs: number("late"), FutureWindowMs: number("future")}
	if rapid.Bool().Draw(rt, "limits") {
		spec.Limits = &clusterpb.Limits{ActiveSeries: number("series"), SamplesPerSecond: number("rate"), BurstSamples: number("burst"), LabelValueLength: number("length")}
	}
	if rapid.Bool().Draw(rt, "relabel") {
		spec.Relabel = &clusterpb.RelabelRules{Rules: []*clusterpb.RelabelRule{{Action: sampled(rt, "action", "drop", "keep", "", "none"), SourceLabels: []string{"a"}, Regex: new("x.*"), TargetLabel: "b"}}}
		spec.StartTimestamps = new(clusterpb.StartTimestamps(rapid.Int32Range(0, 2).Draw(rt, "starts")))
	}
	id := sampled(rt, "tenant", "a", "ab", "b-1", "c")
	switch rapid.IntRange(0, 5).Draw(rt, "wide") {
	case 0, 1:
		return &clusterpb.PutTenant{Id: id, Spec: spec}
	case 2:
		return &clusterpb.DeleteTenant{Id: id}
	case 3:
		return &clusterpb.RestoreState{
			Source: "daily", SettingsVersion: s.Settings().GetVersion(), Settings: sampled(rt, "settings", nil, DefaultSettings()),
			Tenants: []*clusterpb.RestoredTenant{{Id: id, Spec: spec, Version: s.Tenant(id).GetVersion(), Delete: rapid.Bool().Draw(rt, "delete")}},
		}
	default:
		set := DefaultSettings()
		set.DefaultTenant, set.SplitTenantLabel = sampled(rt, "default", "a", "c", "-"), sampled(rt, "split", "", "team", "__x")
		set.TenantAuth = clusterpb.TenantAuth(rapid.Int32Range(0, 3).Draw(rt, "auth"))
		set.TenantCertificateField = sampled(rt, "field", "", "commonName", "x")
		set.DeadAfterMs, set.MoveSeriesPerSecond = sampled(rt, "dead", 0, minute, 400*Day), sampled(rt, "pace", 0, int64(7))
		set.MaxTenants, set.Maintenance = sampled(rt, "most", 1, 3, int64(1000)), rapid.Bool().Draw(rt, "maintenance")
		set.TenantDefaults = spec
		return &clusterpb.PutSettings{Settings: set}
	}
}
