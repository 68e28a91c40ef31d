//go:build integration

package e2e

import "testing"

func TestTheConsoleShowsATenantsShards(t *testing.T) {
	t.Parallel()
	b := newBed(t, 1, 1)
	b.cli(0, "tenant", "create", "a", "--shards", "2")
	b.cli(0, "tenant", "set", "a", "--shards", "8")
	w := browse(t, openConsole(t, b.nodes[0].cfg.DataDir))
	w.sees("cluster", "test")
	w.goTo("tenants/a")
	for _, want := range []string{"8 of", "n1", "tolerate no node failure", "2 shards of ring default"} {
		w.sees("placement", want)
	}
}
