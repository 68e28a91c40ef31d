package cli

import (
	"bytes"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/api/clusterstatus"
	"github.com/muster-metrics/muster/cmd/muster/cli/display"
)

func TestControlCharactersAreShownAsText(t *testing.T) {
	var out bytes.Buffer
	std := stdio{&display.Terminal{To: &out}, &out}
	std.printf("reason: \x1b[2J\a, ü\n")
	std.table([]string{"NAME", "REASON"}, [][]string{{"n1", "two\nlines\t\x9b"}})
	require.Equal(t, "reason: \\u001b[2J\\u0007, ü\nNAME  REASON\nn1    two\\u000alines\\u0009\ufffd\n", out.String())
}

func TestToleranceRightAfterAJoin(t *testing.T) {
	st := clusterstatus.Status{Healthy: true, Nodes: []clusterstatus.NodeStatus{{Name: "n1", Role: "leader"}, {Name: "n2", Role: "voter"}, {Name: "n3", Role: "non-voter"}}}
	st.Raft.Voters = 2
	require.Equal(t, "0 (n3 will become a voter soon)", tolerance(st))
	st.Raft.Voters, st.FailureTolerance = 3, 1
	require.Equal(t, "1", tolerance(st))
	st = clusterstatus.Status{Healthy: true, Leader: "n1", Nodes: []clusterstatus.NodeStatus{{Name: "n1", Role: "leader"}, {Name: "n2", Role: "non-voter"}}}
	st.Raft.Voters = 1
	require.Equal(t, "0 (n1 is the only voter until a third node joins, or for an hour)", tolerance(st))
}
