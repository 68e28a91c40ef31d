//go:build integration

package e2e

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"

	"github.com/muster-metrics/muster/cmd/muster/cli"
	"github.com/muster-metrics/muster/cmd/muster/server"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/scripts/testkit/emulatortest"
	"github.com/muster-metrics/muster/ship/bucket"
	"github.com/muster-metrics/muster/ship/layout"
)

// TestEmulatorsTakeBlocksThroughTheirLife runs on the real clock, which the emulators share. Its stories mostly wait,
// so they run in parallel, each with its own node and bucket.
func TestEmulatorsTakeBlocksThroughTheirLife(t *testing.T) {
	emulatortest.Each(t, func(t *testing.T, e emulatortest.Emulator) {
		t.Parallel()
		for name, story := range map[string]func(*testing.T, *emulatorBed){
			"upload":         checkEmulatedUpload,
			"compaction":     checkEmulatedCompaction,
			"erasure":        checkEmulatedErasure,
			"missing object": checkEmulatedMissingObject,
			"wrong credentials": func(t *testing.T, b *emulatorBed) {
				checkWrongConfig(t, b, e.WrongCredentials(b.name), e.CredentialsError)
			},
			"mistyped bucket": func(t *testing.T, b *emulatorBed) { checkWrongConfig(t, b, e.Config(b.name+"x"), e.BucketError) },
		} {
			t.Run(name, func(t *testing.T) {
				t.Parallel()
				story(t, newEmulatorBed(t, e))
			})
		}
	})
}

// emulatorBed is a node with the tenant a and a bucket in an emulator.
type emulatorBed struct {
	*bed
	name, conf string
	objects    objstore.Bucket
}

func newEmulatorBed(t *testing.T, e emulatortest.Emulator) *emulatorBed {
	b := &emulatorBed{name: e.NewBucket(t)}
	b.conf = e.Config(b.name)
	b.objects = openBucket(t, b.conf)
	b.bed = slottedBed(t, 1, 1, fewSlots, func(c *server.Config) {
		c.Bucket = []byte(b.conf)
		c.Purge.CountInterval = 10 * time.Second
		c.Purge.DeleteDelay = time.Minute
	})
	b.cli(0, "tenant", "create", "a", "--out-of-order-window", "1d")
	b.cli(0, "settings", "set", "deletion_delay=0s", "query_cache=false")
	return b
}

// objectsNamed returns the names of the blocks' objects that end in a suffix.
func (b *emulatorBed) objectsNamed(suffix string) (names []string) {
	require.NoError(b.t, b.objects.Iter(b.t.Context(), "", func(name string) error {
		if _, isBlock := layout.BlockOf(name); isBlock && strings.HasSuffix(name, suffix) {
			names = append(names, name)
		}
		return nil
	}, objstore.WithRecursiveIter()))
	return names
}

func (b *emulatorBed) result() string { return (&historyBed{bed: b.bed}).result(0) }

func (b *emulatorBed) awaitResult(want string) {
	b.t.Helper()
	testkit.Eventually(b.t, "the result is "+want, func() error {
		if got := b.result(); got != want {
			return fmt.Errorf("%s: %s", got, b.alarms(0))
		}
		return nil
	})
}

// importBlock imports a block, which only the bucket then has.
func (b *emulatorBed) importBlock(dir string) string {
	return b.cli(0, "bucket", "import", "-t", "a", dir)
}

// awaitReplacement waits until the node has replaced all blocks with one, and deleted all their objects. The result
// must not change meanwhile.
func (b *emulatorBed) awaitReplacement(former []string, result string) {
	b.t.Helper()
	const patience = 15 * time.Minute // a compaction waits three minutes for further blocks
	isFormer := func(name string) bool {
		block, _, _ := strings.Cut(name, "/")
		return slices.Contains(former, block+"/"+layout.MetaName)
	}
	testkit.Within(b.t, patience, "the former blocks are deleted", func() bool {
		time.Sleep(2 * time.Second)
		require.Equal(b.t, result, b.result())
		return !slices.ContainsFunc(b.objectsNamed(""), isFormer)
	})
	require.Len(b.t, b.objectsNamed(layout.MetaName), 1)
	b.restart(b.conf)
	b.awaitResult(result)
}

// restart restarts the node with a configuration of its bucket, and with empty caches.
func (b *emulatorBed) restart(conf string) {
	b.stop(0)
	b.nodes[0].cfg.Bucket = []byte(conf)
	b.start(0)
	testkit.Eventually(b.t, "the node is ready", b.nodes[0].node.Ready.Err)
}

// requireVerify runs bucket verify, and checks its exit code and output.
func (b *emulatorBed) requireVerify(conf string, code int, pattern string) {
	b.t.Helper()
	var out bytes.Buffer
	got := cli.Run(b.t.Context(), []string{"muster", "bucket", "verify", "--objstore.config", conf}, &out, &out)
	require.Equal(b.t, code, got, out.String())
	require.Regexp(b.t, pattern, out.String())
}

// requireIntact checks that the bucket and its catalogue have one live block, with a number of samples.
func (b *emulatorBed) requireIntact(samples int) {
	b.t.Helper()
	b.relist()
	b.requireVerify(b.conf, exitOK, fmt.Sprintf(`PASSED: read every checksum of 1 block \(.*, %d samples\)`, samples))
	b.settle()
}

func checkEmulatedUpload(t *testing.T, b *emulatorBed) {
	b.write(0, "a", batch("old", 50, time.Now().Add(-5*time.Hour).UnixMilli())...)
	b.cutAndShip("a")
	b.awaitResult("50 complete")
	b.requireIntact(50)

	chunks := b.objectsNamed("chunks/000001")[0]
	data, err := bucket.Read(t.Context(), b.objects, chunks)
	require.NoError(t, err)
	b.stop(0) // the node would replace the damaged block
	data[20] ^= 1
	require.NoError(t, b.objects.Upload(t.Context(), chunks, bytes.NewReader(data)))
	b.requireVerify(b.conf, exitUnhealthy, `(?s)damaged.*FAILED: 1 of 1 block`)
}

func checkEmulatedCompaction(t *testing.T, b *emulatorBed) {
	start := hourTwoMonthsAgo()
	for _, site := range []string{"east", "north", "west"} {
		b.importBlock(hourToImport(t, start, 1, site))
	}
	inputs := b.objectsNamed(layout.MetaName)
	require.Len(t, inputs, 3)
	b.awaitReplacement(inputs, "180 complete")
	b.requireIntact(180)
}

func checkEmulatedErasure(t *testing.T, b *emulatorBed) {
	b.importBlock(hourToImport(t, hourTwoMonthsAgo(), 1, "public", "secret"))
	require.Equal(t, "120 complete", b.result())
	original := b.objectsNamed(layout.MetaName)
	b.cli(0, "series", "delete", "-t", "a", "--now", `{site="secret"}`)
	b.awaitReplacement(original, "60 complete")
	b.requireIntact(60)
	testkit.Until(t, "the erasure is recorded", func() bool {
		return b.nodes[0].node.Cluster.State().Tenant("a").GetDeletions().GetRecords()[0].GetBucketErasedMs() != 0
	})
}

func checkEmulatedMissingObject(t *testing.T, b *emulatorBed) {
	block := hourToImport(t, hourTwoMonthsAgo(), 1, "east")
	b.importBlock(block)
	require.NoError(t, b.objects.Delete(t.Context(), b.objectsNamed("chunks/000001")[0]))
	b.requireVerify(b.conf, exitUnhealthy, `(?s)incomplete.*chunks/000001.*FAILED: 1 of 1 block`)
	b.relist()
	require.Equal(t, "status 503", b.result())

	require.Contains(t, b.importBlock(block), "1 new")
	b.awaitResult("60 complete")
	b.requireIntact(60)
}

// checkWrongConfig checks that a wrong configuration is reported with its reason, and never passes for an empty bucket.
func checkWrongConfig(t *testing.T, b *emulatorBed, wrong, reason string) {
	b.importBlock(hourToImport(t, hourTwoMonthsAgo(), 1, "east"))
	b.restart(wrong)
	b.shows(0, reason, "cluster", "status")
	require.Equal(t, "status 503", b.result())
	b.requireVerify(wrong, exitFailed, "(?s)did not finish.*"+reason)

	b.restart(b.conf)
	b.awaitResult("60 complete")
	b.requireIntact(60)
}
