package state

import (
	"bytes"
	"fmt"
	"time"

	"github.com/muster-metrics/muster/cluster/pki"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// defaultIssuedLife is the default validity of a reader or writer certificate. These certificates
// are not renewed automatically.
const defaultIssuedLife = 365 * 24 * time.Hour

// IssuedCertificate returns the record of a reader or writer certificate, or nil if the certificate
// was revoked, has expired, or was not issued by this cluster.
func (s *State) IssuedCertificate(serial string) *clusterpb.IssuedCertificate {
	list := s.cluster.GetIssued()
	if i, ok := findIssued(list, serial); ok {
		return list[i]
	}
	return nil
}

// CheckCertificate returns an error if a client must be refused although the CA signed its
// certificate. A node must be a member with the same key. A reader or writer certificate must be
// recorded in the state, and its tenant must not have been deleted since it was issued.
func (s *State) CheckCertificate(id pki.Identity, serial string, keyHash []byte) error {
	if id.Role == pki.RoleNode {
		m := s.Member(id.Name)
		if m == nil || m.GetIncarnation() != id.Incarnation || !bytes.Equal(m.GetKeyHash(), keyHash) {
			return fmt.Errorf("node %s, incarnation %d, is no member", id.Name, id.Incarnation)
		}
		return nil
	}
	i := s.IssuedCertificate(serial)
	switch {
	case i == nil:
		return fmt.Errorf("the certificate of %s %s, serial %s, was revoked or is not on record: `muster cert issue` makes another", id.Role, id.Name, serial)
	case i.GetRole() != id.Role || i.GetName() != id.Name || i.GetTenant() != id.Tenant || !bytes.Equal(i.GetKeyHash(), keyHash):
		return fmt.Errorf("the certificate of %s %s differs from its record %s", id.Role, id.Name, serial)
	case id.Tenant != "" && s.Tenant(id.Tenant).GetIncarnation() != i.GetTenantIncarnation():
		return fmt.Errorf("tenant %s, to which the certificate of %s is bound, was deleted", id.Tenant, id.Name)
	}
	return nil
}

// CertificateRequest is a request for a reader or writer certificate.
type CertificateRequest struct {
	// CSR is a certificate request, PKCS #10, DER.
	CSR []byte
	// Role is reader or writer.
	Role, Name string
	// Tenant restricts the certificate to one tenant. "" means all tenants.
	Tenant string
	// Life is how long the certificate is valid. Default 1 year.
	Life time.Duration
	// Actor and Source identify the requester in the event history.
	Actor, Source string
}

// Command returns the command that records the certificate. It must be committed before the
// certificate is signed.
func (r CertificateRequest) Command(now time.Time) (*clusterpb.Command, error) {
	req, err := pki.ParseRequest(r.CSR)
	if err != nil {
		return nil, &RefusedError{Invalid("csr", "%v", err)}
	}
	if r.Life == 0 {
		r.Life = defaultIssuedLife
	}
	return &clusterpb.Command{
		Actor: r.Actor, Source: r.Source, TimeMs: now.UnixMilli(),
		Change: &clusterpb.Command_IssueCertificate{IssueCertificate: &clusterpb.IssueCertificate{Certificate: &clusterpb.IssuedCertificate{
			Serial: pki.SerialText(pki.NewSerial()), Role: r.Role, Name: r.Name, Tenant: r.Tenant,
			KeyHash: req.KeyHash(), ExpiresMs: now.Add(r.Life).UnixMilli(),
		}}},
	}, nil
}

// SignedCertificate is a newly issued reader or writer certificate.
type SignedCertificate struct {
	// Chain holds the certificate and its CA's certificate. Roots holds the CAs that the client
	// should trust. Both are PEM-encoded.
	Chain, Roots []byte
	Record       *clusterpb.IssuedCertificate
	Answer       *clusterpb.ProposeResponse
}
