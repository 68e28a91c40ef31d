package e2e

import (
	"maps"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/golang/snappy"
	"github.com/stretchr/testify/require"
)

func TestOnlyAFileBringsBackAPrunedTenant(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b, bucket := deletionBed(t)
		run := func(command string) string {
			out, notes, code := b.try(1, strings.Fields(command)...)
			require.Zero(t, code, notes)
			return out + notes
		}
		applyWithout := "tenant apply --prune -f " + b.save("without.yaml", "[{id: u}]")
		applyWith := "tenant apply -f " + b.save("with.yaml", "[{id: a}, {id: u}]")
		without, with := filepath.Join(b.dir, "without.snapshot"), filepath.Join(b.dir, "with.snapshot")
		run(applyWithout)
		run("snapshot save " + without)
		require.NotContains(t, run(applyWith), "its samples")
		run("tenant token create a")
		token := "1 token (" + b.nodes[1].node.Cluster.State().Tenant("a").GetTokens()[0].GetId() + ")"
		run("snapshot save " + with)
		written := 0
		write := func() {
			time.Sleep(time.Second)
			b.write(0, "a", batch("m", 20, time.Now().UnixMilli())...)
			written += 20
		}
		count := func() int { return int(b.query(2, "-t", "a", "sum(count_over_time(m[1d]))")["{}"]) }
		write()
		b.cutAndShip("a")

		for _, prune := range []string{applyWithout, "snapshot restore --prune " + without} {
			for _, revert := range []string{applyWith, "snapshot restore " + with} {
				run(prune)
				status, text := b.verdict(0, "a", snappy.Encode(nil, body(batch("m", 1, time.Now().UnixMilli())...)))
				require.Equal(t, http.StatusForbidden, status, text)
				for _, out := range []string{run(revert + " --dry-run"), run(revert)} {
					require.Regexp(t, `pruned tenant a .*with all its samples \([1-9]`, out)
					require.Contains(t, out, token)
					require.NotContains(t, out, "destroy")
				}
				write()
				require.Equal(t, written, count(), "%s, then %s", prune, revert)
			}
		}
		require.Equal(t, []bool{false}, slices.Collect(maps.Values(markedBlocks(t, bucket))))

		run(applyWithout)
		shorter := run("tenant apply --dry-run -o json -f " + b.save("shorter.yaml", "[{id: a, retention: 1d}]"))
		require.Contains(t, shorter, `"undeleted"`)
		require.Contains(t, shorter, `"shorter_retention"`)
		run("tenant undelete a")

		for _, c := range []struct{ remove, create string }{
			{"tenant delete a", applyWith},
			{"tenant delete a", "snapshot restore " + with},
			{applyWithout, "tenant create a"},
		} {
			run(c.remove)
			for _, out := range []string{run(c.create + " --dry-run"), run(c.create)} {
				require.Regexp(t, `destroy\w* the deleted tenant a with all its samples \([1-9]`, out)
			}
			write()
			require.Equal(t, 20, count(), c)
		}

		run(applyWithout)
		run("tenant delete a --now")
		require.NotContains(t, run(applyWith), "its samples")
		require.Zero(t, count())
	})
}
