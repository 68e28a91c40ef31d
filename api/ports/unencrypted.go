package ports

import (
	"net"
	"slices"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// WarnUnencrypted logs a warning for each port without TLS that could expose tokens or samples.
func (p *Ports) WarnUnencrypted(auth clusterpb.TenantAuth) {
	tokens := auth == clusterpb.TenantAuth_AUTH_TOKEN // token authentication is the default of a new cluster
	if p.cfg.WebConfig == "" && tokens && isPublic(p.listeners["write"].Addr()) {
		p.log.Warn("tenant tokens are sent over plain HTTP to a public address and can be intercepted",
			"address", p.listeners["write"].Addr(), "next", "set --web.config.file, or bind --remote-write.address to a private address behind a proxy with TLS")
	}
	if p.cfg.StoreTLS.Mode == "off" {
		p.log.Warn("--grpc.tls=off: anyone who can reach the store port can read the samples of all tenants", "address", p.listeners["grpc"].Addr())
	}
}

// isPublic reports whether a listen address is reachable from the internet.
func isPublic(at net.Addr) bool {
	tcp, ok := at.(*net.TCPAddr)
	if !ok {
		return false
	}
	ips := []net.IP{tcp.IP}
	if tcp.IP.IsUnspecified() {
		addrs, _ := net.InterfaceAddrs()
		for _, a := range addrs {
			if own, ok := a.(*net.IPNet); ok {
				ips = append(ips, own.IP)
			}
		}
	}
	return slices.ContainsFunc(ips, func(ip net.IP) bool { return ip.IsGlobalUnicast() && !ip.IsPrivate() })
}
