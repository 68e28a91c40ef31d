package e2e

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/api/clusterstatus"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// TestVerify runs `muster cluster verify` on a healthy cluster, and while nodes are down.
func TestVerify(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := slottedBed(t, 3, 3, fewSlots)
		look := func(i, want int) map[string]string {
			t.Helper()
			out, msg, code := b.try(i, "cluster", "verify", "-o", "json")
			require.Equal(t, want, code, "%s%s", out, msg)
			var v clusterstatus.Verification
			require.NoError(t, json.Unmarshal([]byte(out), &v))
			require.Equal(t, want == exitOK, v.Healthy)
			failed := map[string]string{}
			for _, c := range v.Checks {
				require.NotEmpty(t, c.Detail, c.Name)
				if !c.OK {
					require.NotEmpty(t, c.Next, c.Name)
					failed[c.Name] = c.Detail
				}
			}
			return failed
		}
		for i := range b.nodes {
			testkit.Eventually(b.t, "all is well", func() error {
				if out, _, code := b.try(i, "cluster", "verify"); code != 0 {
					return fmt.Errorf("exit %d: %s", code, out)
				}
				return nil
			})
		}
		require.Empty(t, look(0, exitOK))
		text := b.cli(1, "cluster", "verify")
		for _, want := range []string{"0 failed", "ring default: 256 slots with 3 replicas on distinct nodes", "equal on all responding nodes", "3, all responding; 1 more may fail", fmt.Sprintf("cluster version %d, software test", state.NewestVersion)} {
			require.Contains(t, text, want)
		}
		require.Equal(t, 3, strings.Count(b.cli(0, "cluster", "status"), "active"))
		b.stop(2)
		testkit.Eventually(b.t, "the one that is gone is missed", func() error {
			out, _, code := b.try(0, "cluster", "verify")
			told := strings.Contains(out, "n3 has not responded") || strings.Contains(out, "n3 has not contacted the leader") // the second wording comes from a newly elected leader that has never had contact with n3
			if code != exitUnhealthy || !told {
				return fmt.Errorf("exit %d: %s", code, out)
			}
			return nil
		})
		failed := look(0, exitUnhealthy)
		require.Contains(t, failed, "contact")
		require.Contains(t, failed["voters"], "2 of 3 voters are responding")
		b.stop(1)
		testkit.Eventually(b.t, "the leader is missed", func() error {
			out, _, code := b.try(0, "cluster", "verify")
			if code != exitUnhealthy || !strings.Contains(out, "recover --plan") {
				return fmt.Errorf("exit %d: %s", code, out)
			}
			return nil
		})
	})
}
