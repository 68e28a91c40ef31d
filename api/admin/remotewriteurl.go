package admin

import (
	"cmp"
	"net"
	"net/url"

	"github.com/muster-metrics/muster/api/tlsconfig"
	"github.com/muster-metrics/muster/cluster/pki"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// remoteWriteURL returns the URL at which a member accepts remote write from other machines, or "" if its address is
// unknown. The server name is set if clients need the cluster's CA.
func remoteWriteURL(st *state.State, m *clusterpb.Member, r *clusterpb.Report) (target, serverName string) {
	host, port, err := net.SplitHostPort(m.GetWriteAddress())
	if err != nil || r.GetVersion() == "" { // without a report, the certificate is unknown
		return "", ""
	}
	u := url.URL{Scheme: "https", Host: m.GetWriteAddress(), Path: "/api/v1/receive"}
	switch c := tlsconfig.ServedBy(r.GetServedCertificates(), tlsconfig.WebFlag); {
	case c != nil:
		u.Host = net.JoinHostPort(cmp.Or(c.GetOtherHost(), host), port)
	case st.Supports(state.SafeDefaults):
		serverName = pki.SharedHost
	default:
		u.Scheme = "http"
	}
	return u.String(), serverName
}
