package state

import (
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/relabel"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

func TestAStoredRuleMayGiveTheTypeLabelAnyValue(t *testing.T) {
	rules, err := CompileRelabel([]*clusterpb.RelabelRule{{TargetLabel: "__type__", Replacement: new("edge")}})
	require.NoError(t, err)
	b := labels.NewBuilder(labels.EmptyLabels())
	require.True(t, relabel.ProcessBuilder(b, rules...))
	require.Equal(t, `{__type__="edge"}`, b.Labels().String())
}
