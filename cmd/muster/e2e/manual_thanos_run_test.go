//go:build integration

package e2e

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
)

// TestThanosAsTheManualRunsIt runs the manual's Queriers, Store Gateways and Compactor.
func TestThanosAsTheManualRunsIt(t *testing.T) {
	t.Parallel()
	testkit.Thanos(t)
	b, oneTenant, compact := blocksForThanos(t)
	b.shows(b.run(commandsIn(sectionOf(t, "docs/thanos-query.md", "Thanos Querier"))), "team-a", "team-b")
	for i, n := range b.nodes {
		b.stop(i)
		n.cfg.StoreTLS.Mode = "on"
		b.start(i)
	}
	b.settle()
	b.shows(b.run(commandsIn(oneTenant)), "team-a")

	b.run([]string{compact[0] + " --consistency-delay=0s"}) // the blocks are younger than the default delay of 30 minutes
	testkit.Eventually(b.t, "the bucket has one copy of each sample", func() error {
		if left := b.blockLabels(); len(left) != 2 {
			return fmt.Errorf("blocks: %v", left)
		}
		return nil
	})
}

// run runs documented commands in the test's directory, substituting this test's addresses. Thanos
// components keep running until the test ends. It returns the address of the last component.
func (b thanosBed) run(commands []string) (api string) {
	t := b.t
	gateway := freeAddress(t, "127.0.0.1")
	addresses := []string{"store:10901", gateway, "127.0.0.1:10905", gateway, "127.0.0.1:10906", freeAddress(t, b.net+".3")}
	for _, n := range b.nodes {
		addresses = append(addresses, n.cfg.Name+":10901", n.cfg.GRPC)
	}
	for _, command := range commands {
		command = strings.NewReplacer(addresses...).Replace(command)
		words := shellWords(command)
		switch words[0] {
		case "muster":
			b.cli(0, append(words[1:], "--out", b.dir)...)
		case "thanos":
			api = freeAddress(t, b.net+".1")
			if !strings.Contains(command, "--http-address") {
				words = append(words, "--http-address", api)
			}
			switch {
			case words[1] == "query":
				words = append(words, "--grpc-address", freeAddress(t, b.net+".2"))
			case words[1] == "store" && !strings.Contains(command, "--grpc-address"):
				words = append(words, "--grpc-address", gateway)
			}
			b.startThanos(words[1:])
		default:
			cmd := exec.Command("bash", "-ec", command)
			cmd.Dir = b.dir
			out, err := cmd.CombinedOutput()
			require.NoError(t, err, "%s: %s", command, out)
		}
	}
	return api
}

func (b thanosBed) startThanos(args []string) *exec.Cmd {
	if args[0] != "query" {
		args = append(args, "--data-dir", b.t.TempDir())
	}
	return startProgram(b.t, b.dir, "thanos", args...)
}

// shows waits until a Thanos Querier is connected to the three nodes and the Store
// Gateway, then checks which tenants its query result contains.
func (b thanosBed) shows(api string, want ...string) {
	ask := func(path string, into any) error {
		resp, err := http.Get("http://" + api + "/api/v1/" + path)
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		return json.NewDecoder(resp.Body).Decode(into)
	}
	testkit.Eventually(b.t, "the Querier reads all endpoints", func() error {
		var stores struct {
			Data map[string][]struct{ LabelSets []any }
		}
		err, reading := ask("stores", &stores), 0
		for _, kind := range stores.Data {
			for _, store := range kind {
				reading += min(len(store.LabelSets), 1)
			}
		}
		if reading != len(b.nodes)+1 {
			return fmt.Errorf("%+v: %w", stores, err)
		}
		return nil
	})
	var answer struct {
		Data struct {
			Result []struct{ Metric map[string]string }
		}
		Warnings []string
	}
	require.NoError(b.t, ask("query?"+url.Values{"query": {"m"}, "time": {fmt.Sprint(b.at.Unix())}}.Encode(), &answer))
	require.Empty(b.t, answer.Warnings)
	var got []string
	for _, series := range answer.Data.Result {
		got = append(got, series.Metric["tenant_id"])
	}
	slices.Sort(got)
	require.Equal(b.t, want, got)
}
