package admin

import (
	"cmp"
	"net"
	"net/url"

	"github.com/muster-metrics/muster/api/tlsconfig"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// remoteWriteURL returns the URL at which a member accepts remote write, or "" if its address is unknown.
func remoteWriteURL(m *clusterpb.Member, r *clusterpb.Report) string {
	host, port, err := net.SplitHostPort(m.GetWriteAddress())
	if err != nil || r.GetVersion() == "" { // without a report, the scheme is unknown
		return ""
	}
	u := url.URL{Scheme: "http", Host: m.GetWriteAddress(), Path: "/api/v1/receive"}
	if c := tlsconfig.ServedBy(r.GetServedCertificates(), tlsconfig.WebFlag); c != nil {
		u.Scheme = "https"
		u.Host = net.JoinHostPort(cmp.Or(c.GetOtherHost(), host), port)
	}
	return u.String()
}
