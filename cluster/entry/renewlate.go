package entry

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"time"

	"google.golang.org/grpc/status"

	"github.com/muster-metrics/muster/cluster/pki"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// RenewLate issues a new certificate to a member whose certificate has expired. The member
// authenticates with the old certificate and with its key, whose hash is in the control state.
func (s *Service) RenewLate(ctx context.Context, r *clusterpb.RenewLateRequest) (*clusterpb.RenewLateResponse, error) {
	chain, err := s.RenewExpired(ctx, r, s.Cluster.Time())
	if err != nil {
		if ended := s.limiter.Wait(ctx); ended != nil {
			return nil, status.FromContextError(ended).Err()
		}
		s.Log.Info("renewal of an expired certificate refused", "reason", err)
		return &clusterpb.RenewLateResponse{Refusal: state.Refuse(clusterpb.Refusal_DENIED, "certificate", "%v", err)}, nil
	}
	return &clusterpb.RenewLateResponse{Certificates: chain, CaCertificates: s.Raft.State().Cluster().GetCaCertificates()}, nil
}

// RenewExpired validates a renewal request for an expired certificate and returns the new
// certificate chain.
func (s *Service) RenewExpired(ctx context.Context, r *clusterpb.RenewLateRequest, now time.Time) ([]byte, error) {
	creds := s.Door.Credentials()
	if creds == nil {
		return nil, state.ErrNoCluster
	}
	req, err := pki.ParseRequest(r.GetCsr())
	if err != nil {
		return nil, err
	}
	id, err := checkExpired(creds, r.GetCertificate(), req, now, s.Timing.Late)
	if err != nil {
		return nil, err
	}
	if err := s.Raft.State().CheckCertificate(id, "", req.KeyHash()); err != nil {
		return nil, err
	}
	if err := s.renewals.Wait(ctx); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, s.Timing.Ask)
	defer cancel()
	chain, err := s.Certs.RequestSigned(ctx, &clusterpb.RenewRequest{Csr: r.GetCsr()})
	if err == nil {
		s.Log.Info("expired certificate renewed", "node", id.Name)
	}
	return chain, err
}

// checkExpired returns the identity in an expired certificate. The certificate must belong to a
// node of this cluster, match the request's key, and have expired no longer ago than the given
// limit.
func checkExpired(creds *pki.Credentials, chain []byte, req *pki.Request, now time.Time, limit time.Duration) (pki.Identity, error) {
	leaf, id, err := creds.CAs.VerifyAtExpiry(chain, x509.ExtKeyUsageClientAuth)
	switch {
	case err != nil:
		return id, err
	case id.Cluster != creds.Identity.Cluster:
		return id, fmt.Errorf("the certificate is for cluster %s, this is %s", id.Cluster, creds.Identity.Cluster)
	case id.Role != pki.RoleNode:
		return id, fmt.Errorf("the certificate has the role %s, want %s", id.Role, pki.RoleNode)
	case string(pki.KeyHash(leaf)) != string(req.KeyHash()):
		return id, errors.New("the request's key does not match the certificate")
	case now.Sub(leaf.NotAfter) > limit:
		return id, fmt.Errorf("the certificate of %s expired at %s, more than %d days ago: create a token with `muster token create --role node` and run `muster cluster join` on that node again",
			id.Name, leaf.NotAfter.UTC().Format(time.RFC3339), int(limit.Hours()/24))
	}
	return id, nil
}
