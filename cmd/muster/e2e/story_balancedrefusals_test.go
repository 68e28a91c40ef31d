//go:build integration

package e2e

import (
	"net/http"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/golang/snappy"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// balancedOverThree starts a balancer with the manual's example, and a line for the third node.
func (b *bed) balancedOverThree(program string) *balancer {
	example := regexp.MustCompile(`.*10\.0\.0\.2:.*\n`).ReplaceAllStringFunc(balancerExamples(b.t, program)[0], func(line string) string {
		return line + strings.NewReplacer("10.0.0.2", "10.0.0.3", "n2", "n3").Replace(line)
	})
	return b.startBalancer(program, example, freeAddress(b.t, b.net+".100"))
}

// passesOnRefusals sends writes that every node refuses with 503. Each must reach its sender unchanged after at most
// the given number of tries, and the balancer must keep using all nodes.
func (lb *balancer) passesOnRefusals(tenant, reason string, tries int) {
	header := map[string]string{"Content-Encoding": "snappy", "Content-Type": "application/x-protobuf", "THANOS-TENANT": tenant}
	for range 4 {
		used := map[string]bool{}
		for range lb.nodes {
			a, err := fleet.Ask(lb.t.Context(), http.DefaultClient, http.MethodPost, "http://"+lb.address+"/api/v1/receive", header,
				snappy.Encode(nil, body(batch("m", 1, time.Now().UnixMilli())...)))
			require.NoError(lb.t, err)
			require.Equal(lb.t, http.StatusServiceUnavailable, a.Status, "%s", a.Body)
			require.Contains(lb.t, string(a.Body), reason)
			require.NotEmpty(lb.t, a.Header.Get("Retry-After"))
			asked := strings.Split(a.Header.Get("Asked"), ", ")
			require.LessOrEqual(lb.t, len(asked), tries, asked)
			for _, node := range asked {
				used[node] = true
			}
		}
		require.Len(lb.t, used, len(lb.nodes))
	}
}

func TestRefusedSendersTakeNoNodeFromALoadBalancer(t *testing.T) {
	t.Parallel()
	needBalancers(t)
	b := slottedBed(t, 3, 3, fewSlots)
	b.cli(0, "tenant", "create", "fast", "--samples-per-second", "1", "--burst-samples", "1")
	for i := range b.nodes {
		testkit.Until(t, "the limit is used up", func() bool {
			_, text := b.post(i, "fast", snappy.Encode(nil, body(batch("m", 5000, time.Now().UnixMilli())...)))
			return strings.Contains(text, "retry in 60 seconds")
		})
	}
	haproxy, nginx := b.balancedOverThree("haproxy"), b.balancedOverThree("nginx")
	haproxy.passesOnRefusals("fast", "rate limit", 1)
	nginx.passesOnRefusals("fast", "rate limit", 2)

	b.cli(0, "settings", "set", "trusted_networks=192.0.2.1")
	for i, n := range b.nodes {
		testkit.Until(t, "the node no longer trusts this machine", func() bool {
			_, text := b.post(i, "fast", nil)
			return strings.Contains(text, "trusted_networks")
		})
		code, text := b.callerOf("http://"+n.cfg.HTTP, "").send(http.MethodOptions, "/-/ready", nil) // HAProxy's check
		require.Equal(t, http.StatusOK, code, text)
	}
	haproxy.passesOnRefusals("fast", "trusted_networks", 1)
	nginx.passesOnRefusals("fast", "trusted_networks", 2)
}
