package cli

import (
	"cmp"
	"net"
	"net/netip"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/ship/shell"
)

// caFile is the name that the hints and the manual give to the output of `muster cert ca`.
const caFile = "muster-ca.pem"

// senderHint prints how to send samples as a newly created tenant.
func (s stdio) senderHint(c *cli.Context, tenant string) {
	settings, _ := fetch[struct {
		Auth    string   `json:"tenant_auth"`
		Trusted []string `json:"trusted_networks"`
	}](c, settingsPath)
	create := onSameNode(c, "muster tenant token create "+tenant) + " > " + shell.Word(tenant+".token")
	if settings.Auth != "header" {
		s.notef("Next, create a token, which also prints the configuration for Prometheus:\n  %s\n", create)
		return
	}
	m := writeTarget(c)
	s.notef("Next, configure a Prometheus in trusted_networks:\n")
	if m.TLSServerName != "" {
		m = admin.Member{RemoteWriteURL: plainURL(m.WriteAddress, settings.Trusted)}
	}
	s.remoteWriteEntry(m, "headers: {THANOS-TENANT: %q}", tenant)
	s.notef("Other machines need a token: `%s`\n", create)
}

// plainURL returns the URL without TLS for a node's write address. It names localhost if only loopback is trusted.
func plainURL(address string, trusted []string) string {
	host, port, _ := net.SplitHostPort(address)
	if ip, _ := netip.ParseAddr(host); state.OnlyLoopback(trusted) && !ip.IsLoopback() {
		host = "localhost"
	}
	return "http://" + net.JoinHostPort(host, port) + "/api/v1/receive"
}

// tokenHint prints a remote_write entry for a tenant's new token, which works from any machine.
func (s stdio) tokenHint(c *cli.Context, tenant string) {
	m := writeTarget(c)
	file := tenant + ".token"
	if m.TLSServerName == "" {
		s.notef("Save the token as %s beside prometheus.yml, and add this entry:\n", file)
	} else {
		s.notef("Run `%s > %s`. Copy that file and the token, as %s, beside prometheus.yml, and add this entry:\n", onSameNode(c, "muster cert ca"), caFile, file)
	}
	s.remoteWriteEntry(m, "authorization: {credentials_file: %q}", file)
}

// remoteWriteEntry prints Prometheus' configuration for a member, with one line that identifies the tenant.
func (s stdio) remoteWriteEntry(m admin.Member, format, value string) {
	s.notef("remote_write:\n  - url: %s\n", cmp.Or(m.RemoteWriteURL, "https://HOST:19291/api/v1/receive"))
	s.notef("    "+format+"\n", value)
	switch {
	case m.TLSServerName != "":
		s.notef("    tls_config: {ca_file: %s, server_name: %s}\n", caFile, m.TLSServerName)
	case !strings.HasPrefix(m.RemoteWriteURL, "http:"):
		s.notef("    # with a private CA: tls_config: {ca_file: ca.crt}\n")
	}
}

// writeTarget returns an active member that has reported its URL, or the zero value.
func writeTarget(c *cli.Context) admin.Member {
	a, _ := fetch[struct{ Members []admin.Member }](c, membersPath)
	for _, m := range a.Members {
		if m.State == "active" && m.RemoteWriteURL != "" {
			return m
		}
	}
	return admin.Member{}
}
