package e2e

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.opentelemetry.io/collector/pdata/pmetric/pmetricotlp"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/muster-metrics/muster/cluster/pki"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cmd/muster/server"
	"github.com/muster-metrics/muster/scripts/testkit"
)

const (
	textPath = "/api/v1/import/prometheus"
	// The addresses of other machines exist only in the in-memory network.
	neighbour = "10.0.0.100"
	outsider  = "203.0.113.7"
)

// dialerAt returns a function that connects from an address of the in-memory network.
func (b *bed) dialerAt(address string) func(context.Context, string, string) (net.Conn, error) {
	world := testkit.WorldOf(b.t)
	return func(ctx context.Context, kind, to string) (net.Conn, error) {
		return world.Dial(ctx, &net.TCPAddr{IP: net.ParseIP(address)}, kind, to)
	}
}

// senderTLS returns the TLS configuration of a client that has the current output of `cert ca`.
func (b *bed) senderTLS() *tls.Config {
	roots := x509.NewCertPool()
	require.True(b.t, roots.AppendCertsFromPEM([]byte(b.cli(0, "cert", "ca"))))
	return &tls.Config{RootCAs: roots, ServerName: pki.SharedHost}
}

// callerAt returns a client on another machine, which verifies the cluster's CA and follows no redirect.
func (b *bed) callerAt(address, base, token string) tokenCaller {
	client := &http.Client{
		Transport:     &http.Transport{DialContext: b.dialerAt(address), TLSClientConfig: b.senderTLS(), DisableKeepAlives: true},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	return tokenCaller{b.t, client, base, token}
}

func (b *bed) grpcAt(address, target string, creds credentials.TransportCredentials) *grpc.ClientConn {
	dial := b.dialerAt(address)
	conn, err := grpc.NewClient("passthrough:///"+target, grpc.WithTransportCredentials(creds),
		grpc.WithContextDialer(func(ctx context.Context, to string) (net.Conn, error) { return dial(ctx, "tcp", to) }))
	require.NoError(b.t, err)
	b.t.Cleanup(func() { _ = conn.Close() })
	return conn
}

// pushes sends one line of text, and requires a status.
func (c tokenCaller) pushes(line string, want int, header ...string) string {
	c.t.Helper()
	code, text := c.send(http.MethodPost, textPath, []byte(line+"\n"), header...)
	require.Equal(c.t, want, code, text)
	return text
}

// singleBed returns the node of the README's first command.
func singleBed(t *testing.T, change ...func(*server.Config)) *bed {
	b := emptyBed(t, 1, append(change, func(c *server.Config) {
		c.Init = true
		c.InitSingle = true
		c.OTLP = c.Write
	})...)
	b.start(0)
	testkit.Eventually(t, "the node is ready", b.nodes[0].node.Ready.Err)
	b.settle()
	return b
}

// safeSettings returns the setting trusted_networks, and the default durability.
func (b *bed) safeSettings() (trusted []string, durability string) {
	var s struct {
		Trusted  []string                    `json:"trusted_networks"`
		Defaults struct{ Durability string } `json:"tenant_defaults"`
	}
	require.NoError(b.t, json.Unmarshal([]byte(b.cli(0, "settings", "show", "-o", "json")), &s))
	return s.Trusted, s.Defaults.Durability
}

func (b *bed) requireSafeSettings(networks ...[]string) {
	b.t.Helper()
	trusted, durability := b.safeSettings()
	require.ElementsMatch(b.t, state.JoinNetworks(networks...), trusted)
	require.Equal(b.t, state.DurabilityFsync, durability)
}

// statusSoon returns the status after the next heartbeats.
func (b *bed) statusSoon() string {
	time.Sleep(5 * time.Second)
	out, _, _ := b.try(0, "cluster", "status")
	return out
}

func TestAnotherMachineGetsInWithOneCommand(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := singleBed(t)
		node := b.nodes[0].cfg
		b.tenantCaller("").pushes(`revenue{customer="acme"} 1`, http.StatusNoContent)
		require.NotContains(t, b.statusSoon(), "trusted")

		const command = "muster settings set trusted_networks+=" + neighbour
		for _, scheme := range []string{"http://", "https://"} {
			other := b.callerAt(neighbour, scheme+node.Write, "")
			text := other.pushes("m 1", http.StatusServiceUnavailable, "THANOS-TENANT", "stranger", "X-Forwarded-For", "127.0.0.1", "Forwarded", "for=127.0.0.1")
			require.Contains(t, text, "`"+command+"`")
			require.Contains(t, text, "Retry-After")
			require.NotContains(t, other.gets("/api/v1/query?query=revenue", http.StatusForbidden, command), "acme")
			require.NotContains(t, b.callerAt(neighbour, scheme+node.HTTP, "").gets("/metrics", http.StatusForbidden, command), "default-tenant")
		}
		b.noTenant(0, "stranger")
		b.callerAt(outsider, "http://"+node.Write, "").gets("/api/v1/labels", http.StatusForbidden, outsider)
		warnings := b.statusSoon()
		require.Equal(t, 1, strings.Count(warnings, "from "+neighbour), warnings)
		require.Contains(t, warnings, command)

		b.cli(0, strings.Fields(command)[1:]...)
		b.requireSafeSettings(state.LoopbackNetworks(), []string{neighbour + "/32"})
		require.NotContains(t, b.statusSoon(), neighbour)
		trusted := b.callerAt(neighbour, "http://"+node.Write, "")
		trusted.pushes("m 1", http.StatusNoContent)
		trusted.gets("/api/v1/query?query=revenue", http.StatusOK, "acme")
		b.callerAt(neighbour, "http://"+node.HTTP, "").gets("/metrics", http.StatusOK, "default-tenant")
		require.Contains(t, b.statusSoon(), outsider)
		time.Sleep(2 * time.Minute)
		require.NotContains(t, b.statusSoon(), outsider)

		b.cli(0, "settings", "set", "tenant_auth=token")
		trusted.pushes("m 1", http.StatusUnauthorized)
		require.Contains(t, b.messagesOf(0, "settings", "set", "trusted_networks-="+neighbour), "no longer trusted")
		trusted.pushes("m 1", http.StatusServiceUnavailable)
	})
}

func TestAnEditOfTheTrustedNetworksIsUndoneByItsOpposite(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := singleBed(t)
		before, _ := b.safeSettings()
		require.NotContains(t, b.messagesOf(0, "settings", "set", "trusted_networks+=10.0.0.0/8,"+outsider), "warning")
		require.Contains(t, b.messagesOf(0, "settings", "set", "trusted_networks+=0.0.0.0/0"), "every public address in 0.0.0.0/0 can read and write")
		require.Contains(t, b.messagesOf(0, "settings", "set", "trusted_networks-=10.0.0.0/8,"+outsider), "stay trusted")
		_, msg, code := b.try(0, "settings", "set", "trusted_networks-=10.0.0.0/8")
		require.Equal(t, exitUsage, code)
		require.Contains(t, msg, "10.0.0.0/8 is not an entry")
		require.NotContains(t, b.messagesOf(0, "settings", "set", "trusted_networks-=0.0.0.0/0"), "+=")
		after, _ := b.safeSettings()
		require.Equal(t, before, after)
	})
}

func TestATokenCrossesTheNetworkOnlyWithTLS(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := singleBed(t)
		node := b.nodes[0].node.Addresses()
		b.cli(0, "tenant", "create", "a")
		token := b.newTenantToken("a")
		viewer := strings.TrimSpace(b.cli(0, "token", "create", "--role", "viewer"))
		export := func(creds credentials.TransportCredentials) codes.Code {
			ctx := metadata.AppendToOutgoingContext(t.Context(), "authorization", "Bearer "+token)
			_, err := pmetricotlp.NewGRPCClient(b.grpcAt(outsider, node.OTLP, creds)).Export(ctx, visitors(time.Now(), 1))
			return status.Code(err)
		}
		for _, auth := range []string{"header", "token"} {
			b.cli(0, "settings", "set", "tenant_auth="+auth)
			for _, credential := range []string{token, token + "x", ""} {
				b.callerAt(outsider, "http://"+node.Write, credential).pushes("plain 1", http.StatusServiceUnavailable)
			}
			b.callerAt(outsider, "http://"+node.Write, token).gets("/api/v1/labels", http.StatusForbidden, outsider)
			b.callerAt(outsider, "http://"+node.HTTP, viewer).gets("/metrics", http.StatusForbidden, outsider)
			require.Equal(t, codes.Unavailable, export(insecure.NewCredentials()))

			b.callerAt(outsider, "https://"+node.Write, token).pushes("secure 1", http.StatusNoContent)
			b.callerAt(outsider, "https://"+node.Write, token+"x").pushes("secure 1", http.StatusUnauthorized)
			b.callerAt(outsider, "https://"+node.HTTP, viewer).gets("/metrics", http.StatusOK, `tenant="a"`)
			b.callerAt(outsider, "https://"+node.HTTP, token).gets("/metrics", http.StatusUnauthorized, "")
			require.Equal(t, codes.OK, export(credentials.NewTLS(b.senderTLS())))
			time.Sleep(time.Second)
		}
		b.callerAt(outsider, "https://"+node.Write, token).gets("/api/v1/label/__name__/values", http.StatusOK, `["secure","visitors"]`)
	})
}

func TestAStrangerLearnsOnlyWhetherANodeIsReady(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := slottedBed(t, 3, 3, fewSlots)
		viewer := strings.TrimSpace(b.cli(0, "token", "create", "--role", "viewer"))
		b.cli(0, "cluster", "drain", "n2")
		port := b.nodes[1].cfg.HTTP
		require.NotContains(t, b.callerAt(outsider, "http://"+port, viewer).gets("/-/ready", http.StatusServiceUnavailable, "not ready"), "n2")
		b.callerAt(outsider, "https://"+port, viewer).gets("/-/ready", http.StatusServiceUnavailable, "undrain n2")
		b.callerAt(neighbour, "http://"+port, "").gets("/-/ready", http.StatusServiceUnavailable, "undrain n2")
	})
}

func TestEveryWayOfCreatingAClusterSetsTheTrustedNetworks(t *testing.T) {
	given := []string{"198.51.100.0/24"}
	withVariable := func(c *server.Config) { c.TrustedNetworks = given }
	for name, c := range map[string]struct {
		change func(*server.Config)
		init   string
		want   []string
	}{
		"init":              {init: "cluster init", want: state.LoopbackNetworks()},
		"header":            {init: "cluster init --tenant-auth header", want: state.PrivateNetworks()},
		"header and a list": {init: "cluster init --tenant-auth header --trusted-networks " + given[0], want: append(given, state.LoopbackNetworks()...)},
		"none":              {init: "cluster init --trusted-networks none", change: withVariable},
		"the node's flag":   {init: "cluster init", change: withVariable, want: append(given, state.LoopbackNetworks()...)},
		"init-single": {want: append(given, state.LoopbackNetworks()...), change: func(c *server.Config) {
			withVariable(c)
			c.Init = true
			c.InitSingle = true
		}},
		"a secret": {want: append(given, state.LoopbackNetworks()...), change: func(c *server.Config) {
			withVariable(c)
			c.SecretFile = yamlFile(t, strings.Repeat("0123456789abcdefghijklmnopqrstuv", 2))
			c.Expect = 1
		}},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T) {
				b := emptyBed(t, 1)
				if c.change != nil {
					c.change(&b.nodes[0].cfg)
				}
				b.start(0)
				if c.init != "" {
					b.cli(0, strings.Fields(c.init)...)
				}
				testkit.Eventually(t, "the node is ready", b.nodes[0].node.Ready.Err)
				b.requireSafeSettings(c.want)
				require.Equal(t, name == "none", strings.Contains(b.statusSoon(), "n1 has --trusted-networks "+given[0]))
			})
		})
	}
}

func TestOmittedSettingsKeepTheNetworksAndTheDurability(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := singleBed(t)
		api := b.callerOf("https://"+b.nodes[0].cfg.HTTP, strings.TrimSpace(b.cli(0, "token", "create", "--role", "admin")))
		for _, want := range []string{"fsync", "write"} {
			b.cli(0, "settings", "set", "trusted_networks="+neighbour, "tenant_defaults.durability="+want)
			for _, body := range []string{`{}`, `{"tenant_defaults":{"retention":"20d"},"trusted_networks":null}`} {
				code, text := api.send(http.MethodPut, "/api/v1/settings", []byte(body))
				require.Equal(t, http.StatusOK, code, text)
				trusted, durability := b.safeSettings()
				require.Equal(t, []string{neighbour + "/32"}, trusted)
				require.Equal(t, want, durability)
			}
		}
		b.cli(0, "settings", "set", "trusted_networks=default", "tenant_defaults.durability=default")
		b.requireSafeSettings(state.LoopbackNetworks())
		for _, arg := range []string{"=10.0.0.1/8", "=example.com", "+=10.0.0.1:80", "+=", "-=127.0.0.1", "=none,private"} {
			_, msg, code := b.try(0, "settings", "set", "trusted_networks"+arg)
			require.NotZero(t, code, "%s: %s", arg, msg)
		}
		b.requireSafeSettings(state.LoopbackNetworks())
		b.cli(0, "settings", "set", "trusted_networks=")
		b.requireSafeSettings()
		b.tenantCaller("").pushes("m 1", http.StatusServiceUnavailable)
	})
}

func TestARotationOfTheCANamesItsSenders(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := slottedBed(t, 3, 3, fewSlots)
		b.write(0, "plain", batch("m", 1, time.Now().UnixMilli())...)
		require.Empty(t, b.messagesOf(0, "cert", "rotate-ca", "--dry-run"))
		b.cli(0, "tenant", "create", "secure")
		token := b.newTenantToken("secure")
		oldCA := b.callerAt(outsider, "https://"+b.nodes[1].cfg.Write, token)
		oldCA.pushes("m 1", http.StatusNoContent)

		const warning = "senders of secure need the new output of `muster cert ca`"
		require.Contains(t, b.messagesOf(0, "cert", "rotate-ca"), warning)
		oldCA.pushes("m 1", http.StatusNoContent)
		newCA := b.callerAt(outsider, oldCA.base, token)
		require.Contains(t, b.messagesOf(0, "cert", "rotate-ca", "--finish"), warning)
		time.Sleep(5 * time.Second)
		newCA.pushes("m 1", http.StatusNoContent)
	})
}

// pageRequest sends a request as a browser would for a page, with the host name of the page's URL.
func (c tokenCaller) pageRequest(method, host, path, body string, header ...string) int {
	c.t.Helper()
	r, err := http.NewRequestWithContext(c.t.Context(), method, c.base+path, strings.NewReader(body))
	require.NoError(c.t, err)
	r.Host = host
	r.Header.Set("Content-Type", "text/plain")
	for i := 0; i < len(header); i += 2 {
		r.Header.Set(header[i], header[i+1])
	}
	response, err := c.client.Do(r)
	require.NoError(c.t, err)
	require.NoError(c.t, response.Body.Close())
	return response.StatusCode
}

func TestAForeignPageNeitherWritesNorReads(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := singleBed(t)
		local := b.tenantCaller("")
		local.pushes("revenue 1", http.StatusNoContent)
		token := b.newTenantToken("default-tenant")
		const query, foreign = "/api/v1/query?query=revenue", "page.example:19291"

		writes, _ := b.nodes[0].node.Routes()
		for _, pattern := range writes {
			method, path := requestFor(pattern)
			if strings.HasPrefix(pattern, "POST ") || strings.HasPrefix(pattern, "DELETE ") {
				for _, header := range [][]string{{"Origin", "http://page.example"}, {"Origin", "null"}, {"Origin", "http://localhost:8080"}, {"Sec-Fetch-Site", "cross-site"}} {
					require.Equal(t, http.StatusForbidden, local.pageRequest(method, "localhost:19291", path, "planted 1\n", header...), "%s with %s", pattern, header)
				}
			}
		}
		require.Equal(t, http.StatusServiceUnavailable, local.pageRequest(http.MethodPost, foreign, textPath, "planted 1\n", "Origin", "http://"+foreign))
		for _, host := range []string{foreign, "localhost.page.example", "127.0.0.1.page.example", "n1.page.example"} {
			require.Equal(t, http.StatusForbidden, local.pageRequest(http.MethodGet, host, query, ""), host)
			require.Equal(t, http.StatusForbidden, b.callerOf("http://"+b.nodes[0].cfg.HTTP, "").pageRequest(http.MethodGet, host, "/metrics", ""), host)
		}
		require.Contains(t, b.statusSoon(), fmt.Sprintf("the host name %q", foreign))
		require.Empty(t, b.query(0, "-t", "default-tenant", "planted"))

		for _, host := range []string{"localhost:19291", "LOCALHOST.", "[::1]:19291", "127.0.0.1", "N1:19291", "muster.localhost"} {
			require.Equal(t, http.StatusNoContent, local.pageRequest(http.MethodPost, host, textPath, "own 1\n", "Origin", "http://"+host), host)
		}
		// A proxy replaces the Host header, but forwards the Origin of the console or of Grafana.
		require.Equal(t, http.StatusOK, local.pageRequest(http.MethodPost, "127.0.0.1", query, "", "Origin", "http://grafana.example"))
		require.Equal(t, http.StatusNoContent, local.pageRequest(http.MethodPost, "muster", textPath, "own 1\n", "Origin", "http://lb.example", "Authorization", "Bearer "+token))
		b.cli(0, "settings", "set", "trusted_networks+="+neighbour)
		require.Equal(t, http.StatusOK, local.pageRequest(http.MethodGet, foreign, query, ""))
		require.NotContains(t, b.statusSoon(), foreign)
	})
}
