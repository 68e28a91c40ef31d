package life

import (
	"encoding/json"
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

var mutations = flag.Bool("mutations", false, "compile and run each mutation, instead of only checking that it applies")

// TestSabotageIsCaught compiles muster with one deliberate bug at a time, and expects a short run
// of TestLife to fail in the check that is meant to find that bug.
func TestSabotageIsCaught(t *testing.T) {
	for name, bug := range map[string]struct{ file, correct, broken, actions, failure string }{
		"one copy counts as a quorum": {
			"ingest/quorum/tracker.go", "quorum: uint8(quorum)", "quorum: min(1, uint8(quorum))",
			strings.Repeat("partition,", 30) + "partition", "FAILED: a (complete result|cached graph|repeated export) from n. differs from the ledger: .* acknowledged samples",
		},
		"the healer fetches nothing": {
			"cluster/repair/healer.go", "h.fetchAll(ctx, st, slices.Sorted(maps.Keys(minutes)),", "h.fetchAll(ctx, st, nil,",
			"stop,stop,stop", "FAILED: .* in the stores, .* acknowledged samples",
		},
		"queries hide a drop": {
			"api/prom/tenantread.go", "i.checkDrops(v, t, now)", "",
			strings.Repeat("space,", 11) + "space", "FAILED: a (complete result|cached graph|repeated export) from n. differs from the ledger: .* acknowledged samples",
		},
		"no head is compacted for memory": {
			"ingest/admit/memoryguard.go", "if m.heads != nil {", "if false {",
			strings.Repeat("memory,", 7) + "memory", "FAILED: .* until the memory pressure has ended",
		},
		"no tenant is throttled": {
			"tsdb/throttle/governor.go", "sum.active > 1,", "false,",
			"explosion", "FAILED: n. (refused tenant .* because of noisy|has run out of memory)",
		},
		"reads of the bucket skip the proof": {
			"api/history/read.go", "return p.noteUnserved(append(unserved, gone...), s.failure())", "return s.failure()",
			strings.Repeat("gateway,", 11) + "gateway", "FAILED: a (complete result|cached graph|repeated export) from n. differs from the ledger: .* acknowledged samples",
		},
		"a takeover skips the missed evaluations": {
			"cluster/ruler/takeover.go", "w.last = steps[len(steps)-1].at", "w.last = began",
			strings.Repeat("kill,", 19) + "kill", "FAILED: rules of tenant .* is missing or late",
		},
		"a takeover does not restore alerts": {
			"cluster/ruler/takeover.go", "if len(byName) == 0 {", "if true {",
			strings.Repeat("drain,", 11) + "drain", "FAILED: rules of tenant .* a for timer started again",
		},
		"a copy ignores the claim": {
			"ship/claim/decide.go", "if renewal == c.GetReplaces() ||", "if true ||",
			"copy", "FAILED: the copy has marked",
		},
		"a vanished block is forgotten": {
			"ship/listing/losses.go", "if a.counts(&b) && ", "if false && ",
			"vanish", "FAILED: a (complete result|cached graph|repeated export) from n. differs from the ledger",
		},
		"the status ignores broken links": {
			"cluster/health/impaired.go", ":= faultyLinks(running)", ":= faultyLinks(nil)",
			strings.Repeat("tolerance,", 7) + "tolerance", "FAILED: requests fail although the status claimed a tolerance",
		},
		"the result cache skips the validation": {
			"api/prom/resultcache/entry.go", "clear(valid[from:max(from, to)])", "if e.Summaries != nil { clear(valid[from:max(from, to)]) }",
			"none", "FAILED: a cached graph from n. differs",
		},
		"summaries ignore a changed stamp": {
			"api/prom/resultcache/entry.go", "if first <= maxt && mint <= last {", "if e.Summaries == nil && first <= maxt && mint <= last {",
			"none", "FAILED: a result from the summaries of n. differs",
		},
		"a fold ignores a differing hash": {
			"cluster/read/digests.go", "agree = agree && members[m].chunks(at[m]) == chunks", "_ = m",
			strings.Repeat("conflict,stop,", 3) + "conflict", "FAILED: a folded result from n. differs",
		},
		"a span restores a wrong value": {
			"tsdb/fold/decoder.go", "from, times := len(out), d.spans.Times",
			"from, times := len(out), d.spans.Times\n\tif len(times) > 0 {\n\t\td.spans.Bits[len(times)/2] ^= 1 << 40\n\t}",
			strings.Repeat("stop,", 19) + "stop", "FAILED: a (folded result from|result from the summaries of|cached graph from) n. differs",
		},
		"the shortest keep applies instead of the first match": {
			"cluster/state/seriesretention.go", "if earlier.GetKeepMs() <= entries[i].GetKeepMs() ||", "if true ||",
			"keep", "FAILED: .* differs from the ledger: .* acknowledged samples",
		},
		"label lookups ignore late samples": {
			"tsdb/headlabels.go", "if !hasLateSamples(q.db.Head(), q.mint, q.maxt) {\n\t\t\tfound, notes, err = q.ChunkQuerier.LabelValues(",
			"if true {\n\t\t\tfound, notes, err = q.ChunkQuerier.LabelValues(",
			"none", "FAILED: a label lookup from n. lacks",
		},
		"an export trusts its finished times": {
			"cmd/muster/cli/export/export.go", `if stamp.Digest != "" && stamp.Digest == p.Stamp {`, "if p.OpenMs > p.EndMs && len(p.Lost) == 0 {",
			"stop,stop,stop", "FAILED: a repeated export from n. differs from the ledger: .* acknowledged samples",
		},
		"an export trusts its blocks": {
			"cmd/muster/cli/export/losses.go", "case isLoss(err):", "case isLoss(err) && p.Stamp != \"\":\n\t\t\tcase isLoss(err):",
			strings.Repeat("stop,", 29) + "stop", "FAILED: a repeated export from n. differs from the ledger: it reports",
		},
		"the journal is not synced": {
			"tsdb/journal/file.go", "if fsync != nil {\n\t\treturn fsync(f.path)", "if fsync != nil {\n\t\treturn nil",
			"power,power,power",
			`FAILED: .* (acknowledged samples of (long|paired|brief) are missing|of (long|paired|brief) lacks \d+ acknowledged samples)`,
		},
		"the shipper sees no blocks": {
			"ship/shipper.go", "sources := s.cfg.Sources()", "sources := s.cfg.Sources()[:0]",
			"none", "FAILED: in the bucket, .* acknowledged samples",
		},
	} {
		t.Run(name, func(t *testing.T) {
			out, err := testWithBug(t, bug.file, bug.correct, bug.broken, "-run", "^TestLife$", ".", "-history", "off", "-actions", bug.actions)
			require.Error(t, err, "the bug was not noticed")
			require.Regexp(t, bug.failure, string(out))
			require.Contains(t, string(out), "seed 1:")
		})
	}
}

// TestSabotagedAlertingIsCaught is like TestSabotageIsCaught for the checks of alerts and of recording rules' delays.
func TestSabotagedAlertingIsCaught(t *testing.T) {
	const shipped = "docs/monitoring/rules.yml"
	for name, bug := range map[string]struct{ file, correct, broken, test, actions, failure string }{
		"an alert outlasts its fault": {
			shipped, `expr: up{job=~"muster.*"} == 0`, `expr: min_over_time(up[3h]) == 0`,
			"TestLife", "stop,stop,stop", "FAILED: MusterNodeDown.* still fired",
		},
		"a tolerated fault pages": {
			shipped, "muster_cluster_critical_problems unless", "muster_cluster_problems unless",
			"TestCalm", "maintenance", "FAILED: .* the critical alert MusterUnhealthy",
		},
		"one of two Alertmanagers pages": {
			"cluster/ruler/notify/notify.go", `u.GetError() != "" && !u.GetPartly()`, `u.GetError() != ""`,
			"TestCalm", "alertmanager", "FAILED: .* the critical alert MusterNotificationsFail",
		},
		"a recording rule ignores its inputs": {
			"cluster/ruler/watermarks.go", "return m.until.Time().Before(sampleTime.Add(-m.offset))", "return true",
			"TestCalm", "none", "FAILED: the recording rule .* late",
		},
	} {
		t.Run(name, func(t *testing.T) {
			out, err := testWithBug(t, bug.file, bug.correct, bug.broken, "-run", "^"+bug.test+"$", ".", "-actions", bug.actions)
			require.Error(t, err, "the bug was not noticed")
			require.Regexp(t, bug.failure, string(out))
		})
	}
}

// TestTheModelNeedsEachRule is a mutation test for the rules that decide whether replicas have all
// of a slot's samples. It disables one rule at a time, and expects the model-based test of those
// rules to fail.
func TestTheModelNeedsEachRule(t *testing.T) {
	const judge, planner = "cluster/coverage/judge.go", "cluster/coverage/targets.go"
	for name, bug := range map[string]struct{ file, correct, broken string }{
		"a read needs a quorum":              {judge, "|| replicas[Whole] >= p.Need:", "|| replicas[Whole] >= 1:"},
		"a gap does not count":               {judge, "Level { return lowest(c.Gaps, p) }", "Level { return Whole }"},
		"a target counts above its mark":     {judge, "r.Possible = lowest(gaps, p)", "r.Possible = lowest(gaps[:0], p)"},
		"a target's own gap does not count":  {judge, "if !r.Pending && lost {", "if false && lost {"},
		"a refetched target counts":          {judge, "&& !g.Refetched &&", "&&"},
		"a later loss is not accepted":       {judge, "noticed <= l.GetNoticedMs() &&", ""},
		"an accepted loss needs all holders": {judge, "case replicas[Silent]+targets[Silent] > 0:", "case false:"},
		"a pending target tolerates nothing": {"cluster/coverage/tolerance.go", "t.Level >= Salvaged && ", ""},
		"a short epoch gets a target":        {planner, "for len(staying) < r.RF() {", "for false {"},
		"a removal waits for its targets":    {"cluster/health/backfill.go", "return !span.Holds(store)", "return true"},
		"a gap is that of its tenant":        {"cluster/coverage/report.go", "n == tenantsOfRing[g.GetRing()] ||", "true ||"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Setenv("MUSTER_SEQUENCES", "500")
			out, err := testWithBug(t, bug.file, bug.correct, bug.broken, "-run", "^TestRandomHistories", "../../cluster/health")
			require.Error(t, err, "the bug was not noticed")
			require.Contains(t, string(out), "after: seed ")
		})
	}
}

// TestTheBucketModelNeedsEachProof replaces a proof with a guess, and expects the model of the bucket to fail.
func TestTheBucketModelNeedsEachProof(t *testing.T) {
	for name, bug := range map[string]struct{ file, correct, broken string }{
		"a copy skips the original's uploads": {
			"ship/holdings/record.go", "return !r.uploaders.has(u)",
			"return r.inOutage(u.Period())",
		},
		"a compaction of its neighbors ends a loss": {
			"ship/listing/lossproof.go", "return matchesDigest(outer, []catalogue.Block{*b}) ||",
			"return outer.Sources >= b.Sources ||",
		},
		"an import of equal size ends a loss": {
			"ship/listing/importproof.go", "if len(a.reimported[l.ID]) > 0 {",
			"if len(a.intact(l, func(b *catalogue.Block) bool { return b.Imported && b.Samples == l.Samples })) > 0 {",
		},
		"a final deletion turns off the count": {
			"ship/listing/lossproof.go", "if sum.equals(l) {",
			"if sum.equals(l) || (sum.samples > 0 && layout.DeletionsOf(a.tenant).LastFinal() != 0 && a.State.ExpiredBefore(a.tenant, l.NoticedMs) <= l.MinTime) {",
		},
	} {
		t.Run(name, func(t *testing.T) {
			out, err := testWithBug(t, bug.file, bug.correct, bug.broken, "-failfast", "../bucketmodel")
			require.Error(t, err, "the bug was not noticed")
			require.Contains(t, string(out), "a complete result lacks an uploaded sample")
		})
	}
}

// TestEachSafeguardHasATest disables a safeguard, and expects the tests of its package to fail.
func TestEachSafeguardHasATest(t *testing.T) {
	for name, bug := range map[string]struct{ file, correct, broken, pkg, test string }{
		"a sweep does not check the replacement": {
			"ship/listing/replacement.go", "if !mark.IsReplaced() || !p.IsWanted(b) {", "if true {",
			"ship/listing", "TestBlocksThatThanosMarkedStayWithoutAGoodReplacement",
		},
		"a sweep owns every block": {
			"ship/listing/sweeper.go", "return own, nil", "return true, nil",
			"ship/listing", "TestASweepDeletesOnlyThisClustersBlocksAfterTheDelay",
		},
		"a read does not confirm the term": {
			"cluster/consensus/readindex.go", " && e.confirmTerm()", "",
			"cluster", "TestReadsNeedAMajorityOfVotersButNoLogEntries",
		},
	} {
		t.Run(name, func(t *testing.T) {
			out, err := testWithBug(t, bug.file, bug.correct, bug.broken, "-run", "^"+bug.test+"$", "../../"+bug.pkg)
			require.Error(t, err, "the bug was not noticed")
			require.Contains(t, string(out), "--- FAIL: "+bug.test)
		})
	}
}

// testWithBug runs go test with one piece of a source file replaced.
func testWithBug(t *testing.T, file, correct, broken string, args ...string) ([]byte, error) {
	original, err := filepath.Abs(filepath.Join("..", "..", file))
	require.NoError(t, err)
	source, err := os.ReadFile(original)
	require.NoError(t, err)
	require.Contains(t, string(source), correct, "the code has changed: choose another place for this bug")
	if !*mutations {
		t.Skip("runs in make mutations")
	}

	replaced, overlay := filepath.Join(t.TempDir(), "broken.go"), filepath.Join(t.TempDir(), "overlay.json")
	replacements, err := json.Marshal(map[string]map[string]string{"Replace": {original: replaced}})
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(overlay, replacements, 0o600))
	require.NoError(t, os.WriteFile(replaced, []byte(strings.Replace(string(source), correct, broken, 1)), 0o600))
	return exec.Command("go", append([]string{"test", "-vet=off", "-overlay", overlay}, args...)...).CombinedOutput()
}
