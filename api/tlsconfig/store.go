package tlsconfig

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"github.com/muster-metrics/muster/api/listener"
	"github.com/muster-metrics/muster/api/usertext"
	"github.com/muster-metrics/muster/cluster/pki"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// Store configures TLS on the store port, which serves the Thanos StoreAPI.
type Store struct {
	Mode                string // value of --grpc.tls: "on" or "off"
	Cert, Key, ClientCA string
}

// Validate checks that the --grpc.tls flags are consistent.
func (s Store) Validate() error {
	own := s.Cert != "" || s.Key != "" || s.ClientCA != ""
	switch {
	case s.Mode != "on" && s.Mode != "off":
		return fmt.Errorf("--grpc.tls %q: want on or off", s.Mode)
	case s.Mode == "off" && own:
		return errors.New("--grpc.tls=off cannot be combined with --grpc.tls-cert, --grpc.tls-key or --grpc.tls-client-ca")
	case own && (s.Cert == "" || s.Key == "" || s.ClientCA == ""):
		return errors.New("--grpc.tls-cert, --grpc.tls-key and --grpc.tls-client-ca must be set together")
	}
	return nil
}

// ServerOptions returns the gRPC server options for TLS with the cluster's certificates, TLS with the
// operator's certificates, or no TLS.
func (s Store) ServerOptions(own func() *pki.Credentials, state func() *state.State, now func() time.Time, refusals *listener.RefusalLog) ([]grpc.ServerOption, error) {
	switch {
	case s.Mode == "off":
		return nil, nil
	case s.Cert != "":
		if _, err := s.files(); err != nil {
			return nil, err
		}
		conf := &tls.Config{
			MinVersion:         tls.VersionTLS12,
			GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) { return s.files() },
		}
		return []grpc.ServerOption{grpc.Creds(refusals.Credentials(credentials.NewTLS(conf)))}, nil
	}
	g := &storeAuth{own: own, state: state, now: now, refusals: refusals}
	conf := Cluster(own)
	conf.ClientAuth = tls.RequireAnyClientCert
	conf.VerifyConnection = g.verifyConnection
	conf.SessionTicketsDisabled = true // a resumed session would skip verification against the current control state
	return []grpc.ServerOption{
		grpc.Creds(refusals.Credentials(credentials.NewTLS(conf))),
		grpc.ChainUnaryInterceptor(g.unary), grpc.ChainStreamInterceptor(g.stream),
	}, nil
}

// CheckFiles returns an error if the operator's certificate files are configured and cannot be loaded.
func (s Store) CheckFiles() error {
	if s.Cert == "" {
		return nil
	}
	_, err := s.files()
	return err
}

// files loads the operator's certificate files. It is called for each handshake, so
// certificates can be renewed in place.
func (s Store) files() (*tls.Config, error) {
	cert, err1 := usertext.ReadPEM(s.Cert)
	key, err2 := usertext.ReadPEM(s.Key)
	pool, err3 := usertext.ReadPool(s.ClientCA)
	if err := errors.Join(err1, err2, err3); err != nil {
		return nil, fmt.Errorf("store port: %w", err)
	}
	pair, err := tls.X509KeyPair(cert, key)
	if err != nil {
		return nil, fmt.Errorf("store port: %s and %s: %w", s.Cert, s.Key, err)
	}
	return &tls.Config{
		MinVersion: tls.VersionTLS12, NextProtos: []string{"h2"}, Certificates: []tls.Certificate{pair},
		ClientCAs: pool, ClientAuth: tls.RequireAndVerifyClientCert, SessionTicketsDisabled: true,
	}, nil
}

// Cluster returns a server configuration that presents the node's current certificate from the
// cluster CA at each handshake.
func Cluster(own func() *pki.Credentials) *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS12,
		GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
			c := own()
			if c == nil {
				return nil, errNoCluster
			}
			return &c.Certificate, nil
		},
	}
}

var errNoCluster = errors.New("this node has no certificate: it belongs to no cluster yet")

// storeAuth admits cluster members, and readers and writers with a certificate from the cluster CA.
// It verifies the certificate on every call, so an expired or revoked certificate also stops
// working on open connections.
type storeAuth struct {
	own      func() *pki.Credentials
	state    func() *state.State
	now      func() time.Time
	refusals *listener.RefusalLog
}

// verifyConnection verifies the client certificate during the TLS handshake.
func (g *storeAuth) verifyConnection(cs tls.ConnectionState) error {
	_, err := g.identify(cs.PeerCertificates, g.now())
	return err
}

func (g *storeAuth) identify(chain []*x509.Certificate, now time.Time) (pki.Identity, error) {
	own := g.own()
	if own == nil {
		return pki.Identity{}, errNoCluster
	}
	id, err := own.CAs.Verify(chain, x509.ExtKeyUsageClientAuth, now)
	if err != nil {
		return id, err
	}
	leaf := chain[0]
	if id.Cluster != own.Identity.Cluster {
		return id, fmt.Errorf("the certificate belongs to cluster %s, but this is cluster %s", id.Cluster, own.Identity.Cluster)
	}
	return id, g.state().CheckCertificate(id, pki.SerialText(leaf.SerialNumber), pki.KeyHash(leaf))
}

// checkRole returns an error if a role may not call a gRPC method. Writers may check the node's
// health but may not read samples.
func checkRole(role, method string) error {
	writes := strings.HasPrefix(method, "/thanos.WriteableStore/")
	reads := strings.HasPrefix(method, "/thanos.") && !writes
	switch {
	case writes && role != pki.RoleWriter:
		return fmt.Errorf("the certificate has the role %s, which may not write: issue another with `muster cert issue --role writer`", role)
	case reads && role == pki.RoleWriter:
		return fmt.Errorf("the certificate has the role %s, which may not read: issue another with `muster cert issue --role reader`", role)
	}
	return nil
}

// authorize checks the client's certificate and role for one gRPC call.
func (g *storeAuth) authorize(ctx context.Context, method string) error {
	p, ok := peer.FromContext(ctx)
	if !ok {
		return status.Error(codes.Unauthenticated, "no certificate")
	}
	info, ok := p.AuthInfo.(credentials.TLSInfo)
	if !ok {
		return status.Error(codes.Unauthenticated, "no certificate")
	}
	id, err := g.identify(info.State.PeerCertificates, g.now())
	if err != nil {
		g.refusals.Refused(p.Addr.String(), "a caller", err.Error())
		return status.Error(codes.Unauthenticated, err.Error())
	}
	if err := checkRole(id.Role, method); err != nil {
		g.refusals.Refused(p.Addr.String(), "a caller", err.Error())
		return status.Error(codes.PermissionDenied, err.Error())
	}
	return nil
}

func (g *storeAuth) unary(ctx context.Context, req any, info *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
	if err := g.authorize(ctx, info.FullMethod); err != nil {
		return nil, err
	}
	return next(ctx, req)
}

func (g *storeAuth) stream(srv any, ss grpc.ServerStream, info *grpc.StreamServerInfo, next grpc.StreamHandler) error {
	if err := g.authorize(ss.Context(), info.FullMethod); err != nil {
		return err
	}
	return next(srv, ss)
}

// IdentifiesClients reports whether the clients of the store port have certificates from the cluster CA.
func (s Store) IdentifiesClients() bool { return s.Mode != "off" && s.Cert == "" }

// MayForward returns an error if a client of the store port may not write for a tenant. With
// --grpc.tls=off or the operator's certificates, clients are not identified. They may then write
// for any tenant, but only if tenants need no credentials.
func (s Store) MayForward(ctx context.Context, st *state.State, tenant string) error {
	if s.IdentifiesClients() {
		if bound, ok := CertificateTenant(ctx); ok && bound != tenant {
			return fmt.Errorf("the certificate may write only for tenant %s, not for %q", bound, tenant)
		}
		return nil
	}
	if st.Settings().GetTenantAuth() != clusterpb.TenantAuth_AUTH_HEADER {
		return errors.New("this cluster requires tenant credentials: forward writes with a cluster certificate (`muster cert issue --role writer`) and --grpc.tls=on")
	}
	return nil
}

// CertificateTenant returns the tenant that the client certificate of a gRPC call is bound to, if
// any.
func CertificateTenant(ctx context.Context) (string, bool) {
	p, ok := peer.FromContext(ctx)
	if !ok {
		return "", false
	}
	info, ok := p.AuthInfo.(credentials.TLSInfo)
	if !ok || len(info.State.PeerCertificates) == 0 {
		return "", false
	}
	id, err := pki.IdentityOf(info.State.PeerCertificates[0])
	if err != nil || id.Tenant == "" {
		return "", false
	}
	return id.Tenant, true
}
