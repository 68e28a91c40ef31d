package state

import (
	"bytes"
	"fmt"
	"time"

	"github.com/muster-metrics/muster/cluster/pki"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// defaultIssuedLife is the default validity of a reader's or writer's certificate. Nobody
// renews it automatically.
const defaultIssuedLife = 365 * 24 * time.Hour

// IssuedCertificate is the record of a reader's or writer's certificate; nil if it was revoked, has
// expired, or was never issued by this cluster.
func (s *State) IssuedCertificate(serial string) *clusterpb.IssuedCertificate {
	list := s.cluster.GetIssued()
	if i, ok := findIssued(list, serial); ok {
		return list[i]
	}
	return nil
}

// CheckCertificate is an error if somebody may not connect although the CA has signed the
// certificate. A node must be a member with this key. The certificate of a reader or
// writer must be on record, and the tenant that it names must not have been deleted
// since.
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
		return fmt.Errorf("the tenant %s that the certificate of %s was bound to was deleted", id.Tenant, id.Name)
	}
	return nil
}

// CertificateRequest asks for a certificate for a reader or writer.
type CertificateRequest struct {
	// CSR is a certificate request, PKCS #10, DER.
	CSR []byte
	// Role is reader or writer.
	Role, Name string
	// Tenant is the only one that the certificate gives access to; "": all.
	Tenant string
	// Life is how long the certificate is valid. Default 1 year.
	Life time.Duration
	// Actor and Source are for the events.
	Actor, Source string
}

// Command is the record of the certificate. It is committed before anything is signed.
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

// SignedCertificate is a new certificate.
type SignedCertificate struct {
	// Chain is the certificate and that of its CA. Roots are the CAs that the reader or
	// writer should trust. Both are PEM.
	Chain, Roots []byte
	Record       *clusterpb.IssuedCertificate
	Answer       *clusterpb.ProposeResponse
}
