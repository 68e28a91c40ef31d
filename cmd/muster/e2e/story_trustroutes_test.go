package e2e

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/muster-metrics/muster/cmd/muster/server"
)

const (
	healthReason = "load balancers check health without a credential, and learn only the status"
	staticReason = "embedded files, which contain no data"
	adviceReason = "a fixed error that tells the client what to do instead"
)

// openRoutes gives the reason for everything that an untrusted address reaches without a credential.
var openRoutes = map[string]string{
	"write GET /-/healthy":                                   healthReason,
	"write OPTIONS /-/healthy":                               healthReason,
	"write GET /-/ready":                                     healthReason,
	"write OPTIONS /-/ready":                                 healthReason,
	"write GET /ready":                                       healthReason,
	"write OPTIONS /ready":                                   healthReason,
	"write GET /":                                            staticReason,
	"write GET /docs/":                                       staticReason,
	"write GET /api/v1/receive":                              adviceReason,
	"write GET /api/v1/write":                                adviceReason,
	"write GET /api/v1/import/prometheus":                    adviceReason,
	"write GET /api/v1/push":                                 adviceReason,
	"write /api/v1/admin/tsdb/delete_series":                 adviceReason,
	"write /api/v1/tenants/{id}/admin/tsdb/delete_series":    adviceReason,
	"write POST /unknown":                                    adviceReason,
	"operator /-/healthy":                                    healthReason,
	"operator /-/ready":                                      healthReason,
	"operator GET /{$}":                                      staticReason,
	"operator GET /graph":                                    staticReason,
	"operator GET /docs/":                                    staticReason,
	"store with --grpc.tls=off /grpc.health.v1.Health/Check": healthReason,
	"store with --grpc.tls=off /grpc.health.v1.Health/List":  healthReason,
	"store with --grpc.tls=off /grpc.health.v1.Health/Watch": healthReason,
}

// requestFor returns a method and a path that match a pattern of http.ServeMux.
func requestFor(pattern string) (method, path string) {
	method, path, hasMethod := strings.Cut(pattern, " ")
	if !hasMethod {
		method, path = http.MethodGet, pattern
	}
	return method, regexp.MustCompile(`\{[^}]*\}`).ReplaceAllString(strings.TrimSuffix(path, "{$}"), "x")
}

// adminPatterns returns the routes of the admin API.
func adminPatterns(t *testing.T) (patterns []string) {
	var api struct {
		Paths map[string]map[string]json.RawMessage
	}
	require.NoError(t, json.Unmarshal([]byte(readDoc(t, "api/admin/openapi.json")), &api))
	for path, methods := range api.Paths {
		for method := range methods {
			if method != "parameters" {
				patterns = append(patterns, strings.ToUpper(method)+" /api/v1"+path)
			}
		}
	}
	require.NotEmpty(t, patterns)
	return patterns
}

// accessRefusal matches the responses with which the access checks stop a client.
var accessRefusal = regexp.MustCompile(`(?s)^(401|403|503) .*(is not in trusted_networks|no tenant token|no verified client certificate|no operator token|use https or the unix socket)`)

// reachedRoutes requests every route of both HTTP ports without a credential, with and without TLS.
func (b *bed) reachedRoutes(reached map[string]bool) {
	node := b.nodes[0]
	write, operator := node.node.Routes()
	for port, c := range map[string]struct {
		address  string
		patterns []string
	}{
		"write":    {node.cfg.Write, slices.Concat(write, []string{"GET /", "GET /docs/", "POST /unknown"})},
		"operator": {node.cfg.HTTP, slices.Concat(operator, adminPatterns(b.t), []string{"GET /docs/", "POST /unknown"})},
	} {
		for _, scheme := range []string{"http://", "https://"} {
			stranger := b.callerAt(outsider, scheme+c.address, "")
			for _, pattern := range c.patterns {
				method, path := requestFor(pattern)
				code, text := stranger.send(method, path, nil, "THANOS-TENANT", "secret-tenant")
				if !accessRefusal.MatchString(fmt.Sprint(code, " ", text)) {
					reached[port+" "+pattern] = true
					require.NotContains(b.t, text, "secret", pattern)
				}
			}
		}
	}
}

// connectionRefusal matches the errors of a gRPC client that the access checks stop. If the server closes the
// connection, the error depends on whether the client was reading or writing at that moment.
var connectionRefusal = regexp.MustCompile(`trusted_networks|connection error|tls:|EOF|broken pipe|connection reset`)

// reachedMethods calls every method of a gRPC server without a client certificate, with and without TLS.
func (b *bed) reachedMethods(reached map[string]bool, port, address string, s *grpc.Server) {
	require.NotEmpty(b.t, s.GetServiceInfo())
	for _, creds := range []credentials.TransportCredentials{insecure.NewCredentials(), credentials.NewTLS(&tls.Config{InsecureSkipVerify: true})} {
		conn := b.grpcAt(outsider, address, creds)
		for service, info := range s.GetServiceInfo() {
			for _, method := range info.Methods {
				name := "/" + service + "/" + method.Name
				ctx, cancel := context.WithTimeout(b.t.Context(), time.Second)
				err := conn.Invoke(ctx, name, &emptypb.Empty{}, &emptypb.Empty{})
				cancel()
				refused := status.Code(err) == codes.Unavailable && connectionRefusal.MatchString(err.Error())
				if !refused {
					reached[port+" "+name] = true
				}
			}
		}
	}
}

func TestAStrangerReachesOnlyRoutesWithARecordedReason(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		reached := map[string]bool{}
		for _, mode := range []string{"on", "off"} {
			b := singleBed(t, func(c *server.Config) { c.StoreTLS.Mode = mode })
			b.write(0, "secret-tenant", batch("secret", 1, time.Now().UnixMilli())...)
			store, members := b.nodes[0].node.GRPCServers()
			b.reachedMethods(reached, "store with --grpc.tls="+mode, b.nodes[0].cfg.GRPC, store)
			b.reachedMethods(reached, "member", b.nodes[0].cfg.Peer, members)
			for _, auth := range []string{"header", "token", "certificate"} {
				b.cli(0, "settings", "set", "tenant_auth="+auth, "tenant_certificate_field=commonName")
				b.reachedRoutes(reached)
			}
			b.stop(0)
		}
		require.Equal(t, slices.Sorted(maps.Keys(openRoutes)), slices.Sorted(maps.Keys(reached)), "protect a new route, or add its reason to openRoutes")
	})
}
