package health

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// withBrokenLinks returns the members' health with the broken links in a list such as "n1>n2 n3>n2". n1 leads.
func withBrokenLinks(st *state.State, links string, silent ...string) []*clusterpb.Health {
	all := healthsOf(st, silent...)
	for _, h := range all {
		h.Report.SelfCheck = &clusterpb.SelfCheck{}
		h.Report.Applied = st.Revision()
		h.Report.Process = 1
	}
	for link := range strings.FieldsSeq(links) {
		from, to, _ := strings.Cut(link, ">")
		check := Of(all, from).GetReport().GetSelfCheck()
		check.FaultyLinks = append(check.FaultyLinks, &clusterpb.Link{Node: to, Process: 1, Broken: true, Error: "timed out"})
	}
	return all
}

func impairments(st *state.State, all []*clusterpb.Health) string {
	MarkImpaired(st, all, true)
	var texts []string
	for _, m := range st.Members() {
		if why := Impaired(all)(m); why != "" {
			texts = append(texts, m.GetName()+" "+why)
		}
	}
	return strings.Join(texts, "; ")
}

func TestBrokenLinksImpairAsFewMembersAsPossible(t *testing.T) {
	for name, c := range map[string]struct {
		nodes               int
		links, silent, want string
	}{
		"no fault":          {nodes: 3},
		"two followers":     {nodes: 3, links: "n2>n3 n3>n2", want: "n3 has no working link with n2"},
		"one way":           {nodes: 3, links: "n1>n2", want: "n2 cannot be reached from n1"},
		"a closed port":     {nodes: 3, links: "n1>n2 n3>n2", want: "n2 cannot be reached from n1, n3"},
		"a dead node":       {nodes: 3, links: "n1>n2 n3>n2", silent: "n2"},
		"no heartbeats":     {nodes: 3, silent: "n2", want: "n2 responds to n1, but its heartbeats do not reach the leader"},
		"leader's link":     {nodes: 3, links: "n1>n2", silent: "n2", want: "n2 cannot be reached from n1"},
		"leader's links":    {nodes: 5, links: "n1>n2 n1>n3", want: "n1 cannot reach n2, n3"},
		"independent links": {nodes: 5, links: "n2>n3 n5>n4", want: "n3 cannot be reached from n2; n5 cannot reach n4"},
	} {
		t.Run(name, func(t *testing.T) {
			h := newCluster(t, 3, c.nodes)
			all := withBrokenLinks(h.state, c.links, c.silent)
			require.Equal(t, c.want, impairments(h.state, all))
			require.Equal(t, c.want+c.silent == "", FailureTolerance(h.state, all, h.now) == 1)
		})
	}
}

func TestLinksToAnEarlierProcessImpairNobody(t *testing.T) {
	st := newCluster(t, 3, 3).state
	all := withBrokenLinks(st, "n1>n2 n3>n2")
	all[1].Report.Process = 2
	require.Empty(t, impairments(st, all))
}

func TestAnOlderReleaseDoesNotProveThatASilentMemberRuns(t *testing.T) {
	st := newCluster(t, 3, 3).state
	all := withBrokenLinks(st, "n1>n2", "n2")
	all[2].Report.SelfCheck = nil
	require.Empty(t, impairments(st, all))
}

func TestAHungDiskIsNamedEvenWithoutHeartbeats(t *testing.T) {
	st := newCluster(t, 3, 3).state
	all := withBrokenLinks(st, "", "n2")
	all[0].Report.SelfCheck.FaultyLinks = []*clusterpb.Link{{Node: "n2", DiskHangs: true}}
	require.Equal(t, "n2 has a disk that hangs", impairments(st, all))
}

func TestADrainIsNoLongerSafeOnceAnotherMemberIsImpaired(t *testing.T) {
	h := newCluster(t, 3, 3)
	h.do(&clusterpb.DrainMember{Name: "n2", Process: 1})
	all := withBrokenLinks(h.state, "n2>n3")
	require.Equal(t, "n2 cannot reach n3", impairments(h.state, all))
	require.Empty(t, DrainProgress(h.state, "n2", all, h.now).WaitsFor)

	all[2].Report.SelfCheck.DiskHangs = true
	MarkImpaired(h.state, all, true)
	require.Contains(t, strings.Join(DrainProgress(h.state, "n2", all, h.now).WaitsFor, ""), "n3 has a disk that hangs")
}

func TestLossyLinksShowWhichEndOfABrokenLinkIsAtFault(t *testing.T) {
	st := newCluster(t, 3, 3).state
	all := withBrokenLinks(st, "n1>n2")
	all[2].Report.SelfCheck.FaultyLinks = []*clusterpb.Link{{Node: "n1", Process: 1, Lossy: true}}
	require.Equal(t, "n1 cannot reach n2", impairments(st, all))
	all[0].Report.SelfCheck.FaultyLinks = nil
	require.Empty(t, impairments(st, all))
}

func TestAMemberStaysTheImpairedEndUntilItsLastLinkMends(t *testing.T) {
	st := newCluster(t, 3, 3).state
	all := withBrokenLinks(st, "n1>n2 n3>n2")
	MarkImpaired(st, all, true)
	all[0].Report.SelfCheck.FaultyLinks = nil
	require.Equal(t, "n2 cannot be reached from n3", impairments(st, all))
}
