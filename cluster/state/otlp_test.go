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
