package certs

import (
	"slices"
	"testing"

	"github.com/muster-metrics/muster/cluster/clustertest"
	"github.com/muster-metrics/muster/cluster/pki"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

func TestTheLeaderAndTheVotersAreAskedToSignFirst(t *testing.T) {
	names := []string{"n1", "n2", "n3", "n4", "n5"}
	voters := map[string]bool{"n1": true, "n3": true, "n4": true, "n5": false}
	for _, c := range []struct {
		leader string
		want   []string
	}{
		{"n4", []string{"n4", "n3", "n2", "n5"}},
		{"", []string{"n3", "n4", "n2", "n5"}},
		{"n1", []string{"n3", "n4", "n2", "n5"}}, // the local node is the leader
	} {
		if got := signerOrder("n1", c.leader, names, voters); !slices.Equal(got, c.want) {
			t.Errorf("leader %q: %v, want %v", c.leader, got, c.want)
		}
	}
}

func TestVotersGetTheCAKeyAndOthersLoseIt(t *testing.T) {
	newest, old := pki.Fingerprint{1}, pki.Fingerprint{2}
	for name, c := range map[string]struct {
		voter      bool
		report     *clusterpb.Report
		give, take bool
	}{
		"a voter without a key":           {voter: true, report: &clusterpb.Report{CertificateExpiresMs: 1}, give: true},
		"a voter with an old key":         {voter: true, report: &clusterpb.Report{CertificateExpiresMs: 1, CaKey: old[:]}, give: true},
		"a voter with the key":            {voter: true, report: &clusterpb.Report{CertificateExpiresMs: 1, CaKey: newest[:]}},
		"a voter that does not report it": {voter: true, report: &clusterpb.Report{}},
		"no voter, without a key":         {report: &clusterpb.Report{CertificateExpiresMs: 1}},
		"no voter, with the key":          {report: &clusterpb.Report{CertificateExpiresMs: 1, CaKey: newest[:]}, take: true},
		"no voter, with an old key":       {report: &clusterpb.Report{CertificateExpiresMs: 1, CaKey: old[:]}, take: true},
	} {
		give, take := planCAKey(newest, []keyHolder{{"n2", c.voter, c.report}})
		if (len(give) == 1) != c.give || (len(take) == 1) != c.take {
			t.Errorf("%s: give %v, take %v", name, give, take)
		}
	}
}

func TestAnOldCAIsNeededUntilEveryMemberReportsANewCertificate(t *testing.T) {
	st, newest, old := clustertest.InitialState(t), pki.Fingerprint{1}, pki.Fingerprint{2}
	for name, c := range map[string]struct {
		health *clusterpb.Health
		needed bool
	}{
		"not heard":             {nil, true},
		"never heard by anyone": {&clusterpb.Health{LastContactMs: -1, Report: &clusterpb.Report{Node: "n1", CertificateCa: newest[:]}}, true},
		"an old certificate":    {&clusterpb.Health{Report: &clusterpb.Report{Node: "n1", CertificateCa: old[:]}}, true},
		"a new certificate":     {&clusterpb.Health{Report: &clusterpb.Report{Node: "n1", CertificateCa: newest[:]}}, false},
		"another node's":        {&clusterpb.Health{Report: &clusterpb.Report{Node: "n2", CertificateCa: newest[:]}}, true},
	} {
		if got := membersWithout(newest, st, []*clusterpb.Health{c.health}); (len(got) == 1) != c.needed {
			t.Errorf("%s: members without a new certificate: %v", name, got)
		}
	}
}
