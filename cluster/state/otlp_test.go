package state

import (
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

func promoting(names ...string) *clusterpb.PutTenant {
	return &clusterpb.PutTenant{Id: "a", Spec: &clusterpb.TenantSpec{Otlp: &clusterpb.OTLPOptions{PromoteResourceAttributes: names}}}
}

func TestPromotedAttributesAreValidated(t *testing.T) {
	h := newCluster(t, 1, 1)
	longest := strings.Repeat("a", maxAttributeBytes)
	for _, names := range [][]string{{""}, {".."}, {"a b"}, {"a;b"}, {"__name__"}, {longest + "a"}, slices.Repeat([]string{"a"}, maxPromotedAttributes+1)} {
		h.refused(clusterpb.Refusal_INVALID, "otlp.promote_resource_attributes", promoting(names...))
	}
	for _, names := range [][]string{{"host.name", "k8s.pod.label.app.kubernetes.io/part-of", "__replica__"}, slices.Repeat([]string{longest}, maxPromotedAttributes)} {
		h.do(promoting(names...))
		require.Equal(t, names, h.state.TenantConfig(h.state.Tenant("a")).PromotedAttributes)
	}
}

func TestPromotedAttributesNeedClusterVersion6(t *testing.T) {
	h := newCluster(t, 1, 1)
	h.do(&clusterpb.RaiseVersion{Version: 5})
	commands := []*clusterpb.Command{
		command(promoting()),
		command(&clusterpb.PutSettings{Settings: &clusterpb.Settings{TenantDefaults: promoting("host.name").GetSpec()}}),
	}
	for _, cmd := range commands {
		require.Contains(t, CheckFeatures(h.state, cmd).GetMessage(), "otlp.promote_resource_attributes needs cluster version 6")
	}
	h.do(&clusterpb.RaiseVersion{Version: 6})
	for _, cmd := range commands {
		require.Nil(t, CheckFeatures(h.state, cmd))
	}
}

func TestPromotedScopesAndIgnoredLabelsNeedClusterVersion7(t *testing.T) {
	h := newCluster(t, 1, 1)
	h.do(&clusterpb.RaiseVersion{Version: 6})
	scopes := promoting()
	scopes.Spec.Otlp.PromoteScopeMetadata = new(false)
	ignoring := &clusterpb.PutSettings{Settings: DefaultSettings()}
	ignoring.Settings.IgnoredExternalLabels = &clusterpb.LabelNames{Names: []string{"site"}}
	for _, cmd := range []*clusterpb.Command{command(scopes), command(ignoring)} {
		require.Contains(t, CheckFeatures(h.state, cmd).GetMessage(), "needs cluster version 7")
	}
	h.do(&clusterpb.RaiseVersion{Version: 7})
	h.do(ignoring)
	h.do(&clusterpb.PutSettings{Settings: DefaultSettings()})
	require.Equal(t, []string{"site"}, h.state.Settings().GetIgnoredExternalLabels().GetNames())
	for _, names := range [][]string{{""}, {"a=b"}, {"__name__"}, slices.Repeat([]string{"a"}, maxIgnoredLabels+1)} {
		ignoring.Settings.IgnoredExternalLabels.Names = names
		h.refused(clusterpb.Refusal_INVALID, "ignored_external_labels", ignoring)
	}
}
