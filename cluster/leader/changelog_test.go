package leader

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/muster-metrics/muster/cluster/clustertest"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// TestChangesAreLogged checks the fields that the leader logs for a control state change.
func TestChangesAreLogged(t *testing.T) {
	cmd := clustertest.PutTenant("a")
	cmd.Actor, cmd.Source = "bob", "10.0.0.9:555"
	cmd.GetPutTenant().Spec = &clusterpb.TenantSpec{RetentionMs: proto.Int64(30 * 24 * 3_600_000)}
	before := clustertest.InitialState(t)
	rev := before.Revision() + 1
	after, _ := before.Apply(rev, cmd)
	var out strings.Builder
	ev := after.Event(rev)
	slog.New(slog.NewTextHandler(&out, nil)).Info(ev.GetAction(), eventAttrs(ev)...)
	want := fmt.Sprintf(`level=INFO msg="tenant created" object=a actor=bob source=10.0.0.9:555 revision=%d changes="state=active; retention=30d"`, rev)
	if !strings.Contains(out.String(), want) {
		t.Fatalf("%q, want %q in it", out.String(), want)
	}
}
