package admin

import (
	"testing"
	"time"

	"github.com/muster-metrics/muster/scripts/testkit"
)

// A CA rotation stays unfinished while a member is down, possibly for days. Creating a token must
// not wait for it.
func TestATokenIsCreatedWithinItsTimeoutWhileARotationAwaitsAMember(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		n1 := startNode(t, "n1")
		var made struct {
			JoinTokens []string `json:"join_tokens"`
		}
		n1.call("POST", "/cluster/init", `{"name":"test","replication_factor":3,"slots":16}`, 200).as(&made)
		n1.join("n2", made.JoinTokens[0])
		n3 := n1.join("n3", made.JoinTokens[1])
		testkit.Until(t, "one node may fail", func() bool { return n1.status().FailureTolerance == 1 })
		n3.stop()
		time.Sleep(15 * time.Second)
		n1.call("POST", "/certificates/rotate", `{}`, 200)
		time.Sleep(15 * time.Second)

		for _, query := range []string{"?timeout=2s", "?timeout=2s&dry_run=true"} {
			began := time.Now()
			n1.call("POST", "/tokens"+query, `{"role":"viewer"}`, 200)
			if took := time.Since(began); took > 2*time.Second {
				t.Errorf("POST /tokens%s took %v", query, took)
			}
		}
	})
}
