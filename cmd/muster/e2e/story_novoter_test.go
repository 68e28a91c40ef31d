package e2e

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/golang/snappy"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/api/clusterstatus"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// TestLostQuorumWithoutAVoter loses all three voters of a five-node cluster, and follows the
// manual's recovery procedure on one of the two non-voters. Neither non-voter has the CA's key. The
// other nodes rejoin in two different orders.
func TestLostQuorumWithoutAVoter(t *testing.T) {
	t.Parallel()
	for name, atOnce := range map[string]bool{
		"who runs joins first":         false,
		"the voters come back at once": true,
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T) {
				b := slottedBed(t, 5, 3, fewSlots)
				now := time.Now().UnixMilli()
				b.write(0, "a", batch("m", 100, now)...)
				count := func(i int) map[string]float64 {
					return b.query(i, "-t", "a", "--time", fmt.Sprint(float64(now)/1000), "count(m)")
				}
				require.Equal(t, map[string]float64{"{}": 100}, count(0))
				voters, others := b.byVote()
				for _, i := range voters {
					b.stop(i)
				}
				here := b.recoverOnOneOf(others)
				other := others[0] + others[1] - here

				join := func(i int) { b.joinAgain(i, b.token(here), here) }
				if !atOnce {
					join(other)
					for _, i := range voters {
						b.start(i)
						join(i)
					}
				} else {
					for _, i := range voters {
						b.start(i)
					}
					all := slices.Concat(voters, []int{other})
					for _, i := range all {
						b.awaitRecoveryNoticed(i)
					}
					for _, i := range all {
						join(i)
					}
				}
				b.settle()
				b.write(voters[0], "a", batch("m", 100, now+1)...)
				for i := range b.nodes {
					require.Equal(t, map[string]float64{"{}": 100}, count(i), "on n%d", i+1)
				}
			})
		})
	}
}

// byVote returns the indexes of the voters and of the non-voters.
func (b *bed) byVote() (voters, others []int) {
	b.t.Helper()
	var st clusterstatus.Status
	require.NoError(b.t, json.Unmarshal([]byte(b.cli(0, "cluster", "status", "-o", "json")), &st))
	for _, n := range st.Nodes {
		i := slices.IndexFunc(b.nodes, func(r *running) bool { return r.cfg.Name == n.Name })
		if n.Role == "non-voter" {
			others = append(others, i)
		} else {
			voters = append(voters, i)
		}
	}
	return voters, others
}

// recoverOnOneOf recovers the cluster on the node that `cluster recover --plan` recommends, and
// returns its index.
func (b *bed) recoverOnOneOf(left []int) (here int) {
	b.t.Helper()
	testkit.Eventually(b.t, "a recovery is planned", func() error {
		var said []string
		for _, here = range left {
			out, _, _ := b.try(here, "cluster", "recover", "--plan")
			if strings.Contains(out, "next: muster cluster recover --as-sole-voter --confirm test") {
				require.Contains(b.t, out, "the cluster gets a new CA")
				return nil
			}
			said = append(said, out)
		}
		return fmt.Errorf("%s", said)
	})
	_, msg, code := b.try(here, "cluster", "recover", "--as-sole-voter", "--confirm", "test")
	require.Zero(b.t, code, msg)
	require.Contains(b.t, msg, "muster cert ca", "senders depend on the replaced CA")
	return here
}

// awaitRecoveryNoticed waits until node i has learned that the cluster was recovered without it, and
// has stopped accepting samples.
func (b *bed) awaitRecoveryNoticed(i int) {
	b.t.Helper()
	testkit.Eventually(b.t, b.nodes[i].cfg.Name+" is told of the recovery", func() error {
		out, msg, _ := b.try(i, "cluster", "status")
		if text := out + msg; !strings.Contains(text, "was recovered by force without "+b.nodes[i].cfg.Name) {
			return fmt.Errorf("%s", text)
		}
		return nil
	})
	status, text := b.post(i, "a", snappy.Encode(nil, body(batch("m", 1, time.Now().UnixMilli())...)))
	require.Equal(b.t, 503, status, text)
}
