package door

import (
	"context"
	"errors"
	"net"

	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/peer"
)

// AuthInfo identifies the caller to a gRPC handler.
type AuthInfo struct {
	credentials.CommonAuthInfo
	Identity Identity
	KeyHash  []byte // SHA-256 of the caller's key
	Protocol string
}

// AuthType implements credentials.AuthInfo.
func (AuthInfo) AuthType() string { return "muster" }

// Peer returns the member that made the gRPC call. It returns false for calls over join/1.
func Peer(ctx context.Context) (Identity, bool) {
	info := callerForProtocol(ctx, ProtocolGRPC)
	return info.Identity, info.Identity != (Identity{})
}

// JoinCaller returns the identity and the key hash (SHA-256) of a caller over join/1 that has
// a certificate of this cluster. It need not be a member: a removed node may call to
// learn that it was removed.
func JoinCaller(ctx context.Context) (id Identity, keyHash []byte, ok bool) {
	info := callerForProtocol(ctx, ProtocolJoin)
	return info.Identity, info.KeyHash, info.Identity != (Identity{})
}

// callerForProtocol returns the caller's AuthInfo if the call arrived over the given protocol, and the
// zero value otherwise.
func callerForProtocol(ctx context.Context, protocol string) AuthInfo {
	if p, ok := peer.FromContext(ctx); ok {
		if info, ok := p.AuthInfo.(AuthInfo); ok && info.Protocol == protocol {
			return info
		}
	}
	return AuthInfo{}
}

var errForeignConn = errors.New("the connection did not come through the member port")

// doorCredentials are gRPC transport credentials for connections made or accepted by a Door. They
// refuse any other connection, so that a server cannot serve plain TCP by mistake.
type doorCredentials struct{}

func (doorCredentials) ClientHandshake(_ context.Context, _ string, conn net.Conn) (net.Conn, credentials.AuthInfo, error) {
	return doorCredentials{}.ServerHandshake(conn)
}

func (doorCredentials) ServerHandshake(conn net.Conn) (net.Conn, credentials.AuthInfo, error) {
	c, ok := conn.(*Conn)
	if !ok {
		return nil, nil, errForeignConn
	}
	return c, AuthInfo{
		CommonAuthInfo: credentials.CommonAuthInfo{SecurityLevel: credentials.PrivacyAndIntegrity},
		Identity:       c.peer,
		KeyHash:        c.keyHash,
		Protocol:       c.protocol,
	}, nil
}

func (doorCredentials) Info() credentials.ProtocolInfo {
	return credentials.ProtocolInfo{SecurityProtocol: "tls"}
}

func (doorCredentials) Clone() credentials.TransportCredentials { return doorCredentials{} }

func (doorCredentials) OverrideServerName(string) error { return nil }
