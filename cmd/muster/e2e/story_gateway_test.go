package e2e

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cmd/muster/server"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
)

// TestAStoreInTheBucketOnlyIsReadThroughTheGateway removes the only replica of some slots with
// --bucket-is-enough, and then stops the gateway.
func TestAStoreInTheBucketOnlyIsReadThroughTheGateway(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		bucket := t.TempDir()
		l := beginLeaving(t, 5, func(c *server.Config) {
			c.Bucket = fmt.Appendf(nil, "{type: FILESYSTEM, config: {directory: %q}}", bucket)
		})
		l.cli(0, "settings", "set", "history=off")
		l.remove(true)
		l.gone()
		l.stop(l.last)
		l.lacks("solo", "in the bucket only")

		g := apitest.NewGateway(t)
		l.stop(0)
		l.nodes[0].cfg.StoreGateway.Shards = [][]string{{g.Address}}
		l.start(0)
		out, msg, _ := l.try(0, "query", "-t", "solo", "count_over_time(m[1h])")
		require.Regexp(t, "may not have loaded its last blocks yet|no Store Gateway serves block .* yet", out+msg, "before or after the next listing")
		require.NoError(t, g.Sync(bucket))
		testkit.Eventually(t, "a listing after the removal makes the result complete", func() error {
			if out, msg, code := l.try(0, "query", "-t", "solo", "count_over_time(m[1h])"); code != 0 || strings.Contains(out+msg, "may be missing") {
				return errors.New(msg)
			}
			return nil
		})
		got, err := l.count(0, "solo")
		require.NoError(t, err)
		require.Equal(t, map[string]float64{"{}": 300}, got)
		l.shows(1, "no Store Gateway is configured on n2, n3, n4", "cluster", "status")

		g.Stop()
		l.lacks("solo", "the Store Gateway "+g.Address+" failed")
		l.all("a")
		l.shows(1, "the Store Gateway "+g.Address+" has been failing", "cluster", "status")
		l.shows(1, "the Store Gateway "+g.Address+" has been failing", "cluster", "verify")
	})
}

func TestWrongStoreGatewayFlagsAreRefused(t *testing.T) {
	b := emptyBed(t, 1)
	for flags, want := range map[string]string{
		"address=store":                   "want HOST:PORT",
		"address=a:1| ":                   "want HOST:PORT",
		"address=grpc://store:10905":      "without a scheme",
		"address=dns+store:10905":         "DNS discovery",
		"address=a:1 address=b:1|a:1":     "listed twice",
		"address=a:1 timeout=0s":          "positive duration",
		"address=a:1 tls-cert=a.crt":      "must be given together",
		"address=a:1 tls-ca=missing.crt":  "missing.crt",
		"address=a:1 tls=false tls-ca=ca": "cannot be combined",
		"tls":                             "need --store-gateway.address",
	} {
		args := []string{"server", "--advertise-address", "127.0.0.1"}
		for _, port := range []string{"remote-write", "http", "grpc", "peer"} {
			args = append(args, "--"+port+".address=127.0.0.1:0")
		}
		for flag := range strings.FieldsSeq(flags) {
			args = append(args, "--store-gateway."+flag)
		}
		_, msg, code := b.try(0, args...)
		require.NotZero(t, code, flags)
		require.Contains(t, msg, want)
	}
}
