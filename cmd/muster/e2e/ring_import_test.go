package e2e

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cmd/muster/cli/migrate"
	"github.com/muster-metrics/muster/scripts/testkit"
)

func TestRingImport(t *testing.T) {
	testkit.Story(t)
	inBubble(t, func(t *testing.T) {
		b := newBed(t, 3, 2)
		dir := t.TempDir()
		write := func(name, text string) string {
			file := filepath.Join(dir, name)
			require.NoError(t, os.WriteFile(file, []byte(text), 0o600))
			return file
		}
		file := write("hashrings.json", `[{"hashring":"hard","tenants":["tenant-a"],"endpoints":["n1:10901","n2:10901"]},{"hashring":"soft","endpoints":["n1:10901","n2:10901","n3:10901"]}]`)
		bad := write("bad.json", `[{"hashring":"harder","tenants":["x"],"endpoints":["n1","n2"]},{"hashring":"bad name","tenants":["y"],"endpoints":["n1","n2"]}]`)
		fewer := write("fewer.json", `[{"hashring":"hard","tenants":["tenant-a","tenant-b"],"endpoints":["n2","n3"]}]`)
		var text strings.Builder
		for _, args := range [][]string{
			{"-f", file, "--replication-factor", "2", "--dry-run"},
			{"-f", file, "--replication-factor", "2"},
			{"-f", file, "--replication-factor", "2"},
			{"-f", bad, "--replication-factor", "2"}, // an invalid file changes nothing
			{"-f", fewer, "--replication-factor", "2"},
			{"-f", fewer},
			{},
		} {
			line := strings.ReplaceAll(strings.Join(args, " "), dir+"/", "")
			out, msg, code := b.try(1, append([]string{"ring", "import"}, args...)...)
			fmt.Fprintf(&text, "$ muster ring import %s\n%s%sexit %d\n\n", line, out, strings.ReplaceAll(msg, dir+"/", ""), code)
		}
		fmt.Fprintf(&text, "$ muster ring list\n%s", b.cli(0, "ring", "list"))
		golden(t, "ring_import", text.String())
	})
}

// TestImportedRingsRouteAsThanos imports a hashring file and checks that a dry run and a repeated
// import change nothing. The file then assigns a tenant to another hashring, and the tenant must
// move in one step.
func TestImportedRingsRouteAsThanos(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := slottedBed(t, 3, 2, fewSlots)
		file := `[
		{"hashring": "hard", "tenants": ["big", "billing", "team-7"], "endpoints": ["n1:10901", {"address": "n2:10901", "az": "z1"}]},
		{"hashring": "teams", "tenants": ["team-*", "squad-[0-9]*"], "tenant_matcher_type": "glob", "endpoints": ["n2:10901", "n3:10901"], "algorithm": "ketama"},
		{"hashring": "prod", "tenants": ["team-1", "prod-??"], "tenant_matcher_type": "glob", "endpoints": ["n1:10901", "n3:10901"]},
		{"hashring": "soft", "endpoints": ["n1:10901", "n2:10901", "n3:10901"]}
	]`
		var rings []migrate.Hashring
		put := func() string {
			at := filepath.Join(t.TempDir(), "hashrings.json")
			require.NoError(t, os.WriteFile(at, []byte(file), 0o600))
			var err error
			rings, err = migrate.Parse([]byte(file))
			require.NoError(t, err)
			return at
		}
		random := rand.New(rand.NewPCG(7, 7))
		tenants := []string{"big", "billing", "bigger", "team-1", "team-7", "team-77", "prod-ab", "prod-abc", "squad-1", "squad-x", "other"}
		for len(tenants) < 400 {
			tenants = append(tenants, []string{"team-", "squad-", "prod-", "b", "x"}[random.IntN(5)]+strconv.FormatInt(random.Int64N(2000), 36))
		}
		same := func() {
			t.Helper()
			for i := range b.nodes {
				st := b.nodes[i].node.Cluster.State()
				for _, tenant := range tenants {
					want := rings[thanosRing(rings, tenant)].Name
					if want == "soft" {
						want = "default"
					}
					require.Equal(t, want, st.RouteOf(tenant).Spec.GetName(), "tenant %s on n%d", tenant, i+1)
				}
			}
		}
		before := b.nodes[0].node.Cluster.State().RouteOf("big")
		b.cli(0, "ring", "import", "-f", put(), "--replication-factor", "2", "--dry-run")
		require.Same(t, before, b.nodes[0].node.Cluster.State().RouteOf("big"), "a dry run changes nothing")
		out := b.cli(0, "ring", "import", "-f", put(), "--replication-factor", "2", "-o", "json")
		require.Contains(t, out, "cluster set n2 --zone z1", "what has no counterpart is in the JSON, too")
		same()
		at := b.nodes[0].node.Cluster.State().Ring("hard").Spec.GetVersion()
		require.NotContains(t, b.cli(1, "ring", "import", "-f", put()), "created")
		require.Equal(t, at, b.nodes[0].node.Cluster.State().Ring("hard").Spec.GetVersion(), "again is no change")

		b.write(2, "billing", batch("m", 10, time.Now().UnixMilli())...)
		file = strings.NewReplacer(`"big", "billing", "team-7"`, `"big"`, `"team-1", "prod-??"`, `"team-1", "prod-??", "billing"`).Replace(file)
		b.cli(2, "ring", "import", "-f", put())
		same()
		require.Len(t, b.nodes[2].node.Cluster.State().Tenant("billing").GetPastRoutes(), 1, "it passed through no third ring")
		b.settle()
		for i := range b.nodes {
			require.Equal(t, map[string]float64{"{}": 10}, b.query(i, "-t", "billing", "count(m)"))
		}
	})
}

// thanosRing returns the index of the hashring to which Thanos routes a tenant, or -1. Thanos uses
// the first hashring that lists no tenants, lists this tenant, or has a matching pattern.
func thanosRing(file []migrate.Hashring, tenant string) int {
	for i, h := range file {
		if len(h.Tenants) == 0 {
			return i
		}
		for _, pattern := range h.Tenants {
			glob, _ := filepath.Match(pattern, tenant)
			if h.Matcher == "glob" && glob || h.Matcher != "glob" && pattern == tenant {
				return i
			}
		}
	}
	return -1
}
