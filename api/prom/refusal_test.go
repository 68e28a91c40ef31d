package prom

import (
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
)

// A node that cannot open a tenant must not be reported as unresponsive, or the operator would try
// to start a node that is already running.
func TestANodeThatCannotOpenATenantSaysWhy(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3, 3)
		load(b, b.AddTenant("a"))
		b.members[0].broken, b.members[1].broken = errors.New("input/output error"), errors.New("too many open files")
		text := b.members[0].query("a", "sum(m)").requireIncomplete(t)
		require.Contains(t, text, "n1: open tenant a: input/output error")
		require.Contains(t, text, "n2: open tenant a: too many open files")
		require.NotContains(t, text, "not answer")
	})
}
