package leader

import (
	"strings"
	"testing"
	"time"

	"github.com/muster-metrics/muster/cluster/clustertest"
	"github.com/muster-metrics/muster/cluster/roster"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

func TestADataDirectoryIsReplacedOnlyAfterItsServerStopped(t *testing.T) {
	st, now := clustertest.InitialState(t), time.Now()
	m := st.Member("n1")
	report := &clusterpb.Report{Node: "n1", Incarnation: m.GetIncarnation()}
	add := &clusterpb.AddMember{Member: &clusterpb.Member{Name: "n1"}, Replace: true, StoreId: []byte("new")}
	for name, c := range map[string]struct {
		hear func(*roster.Contacts)
		want string
	}{
		"it answers":                {func(h *roster.Contacts) { h.Put(report, now, now) }, "Stop that server first"},
		"the leader has just begun": {func(h *roster.Contacts) { h.Forget() }, "does not know yet"},
		"it is silent":              {func(*roster.Contacts) {}, ""},
	} {
		h := roster.NewContacts(time.Minute)
		c.hear(h)
		refusal := checkReplace(h.Copy(), st, add)
		if (refusal == nil) != (c.want == "") || !strings.Contains(refusal.GetMessage(), c.want) {
			t.Errorf("%s: %v, want %q", name, refusal, c.want)
		}
	}
}
