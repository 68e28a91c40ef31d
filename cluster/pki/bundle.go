package pki

import (
	"bytes"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"slices"
	"time"
)

// maxBundle is the maximum number of certificates in a PEM bundle.
const maxBundle = 32

// Bundle is the immutable set of CAs that a cluster trusts. It holds several CAs during a CA
// rotation.
type Bundle struct {
	certs []*x509.Certificate // self-signed CA certificates, oldest first
	// crossSigned holds CA certificates signed by the preceding CA. They are not trust anchors:
	// they let a client that trusts an old CA verify its successor.
	crossSigned []*x509.Certificate
}

// NewBundle returns a bundle of the given CAs, which are ordered oldest first.
func NewBundle(cas ...*x509.Certificate) *Bundle { return &Bundle{certs: cas} }

// ParseBundle parses PEM-encoded CA certificates. The newest self-signed certificate must come
// last.
func ParseBundle(text []byte) (*Bundle, error) {
	certs, err := parseCertificates(text)
	if err != nil {
		return nil, fmt.Errorf("parse CA certificates: %w", err)
	}
	b := &Bundle{}
	for _, cert := range certs {
		if !cert.IsCA || !cert.BasicConstraintsValid {
			return nil, fmt.Errorf("parse CA certificates: %q is not a CA", cert.Subject.CommonName)
		}
		if cert.CheckSignature(cert.SignatureAlgorithm, cert.RawTBSCertificate, cert.Signature) == nil {
			b.certs = append(b.certs, cert)
		} else {
			b.crossSigned = append(b.crossSigned, cert)
		}
	}
	if len(b.certs) == 0 {
		return nil, errors.New("parse CA certificates: no self-signed certificate found")
	}
	return b, nil
}

// With returns a bundle with the CAs of another bundle appended as the newest.
func (b *Bundle) With(more *Bundle) *Bundle {
	return &Bundle{certs: union(b.certs, more.certs), crossSigned: union(b.crossSigned, more.crossSigned)}
}

// Rotated returns the bundle with the next CA added as its newest. The current CA cross-signs the
// next CA, so that clients that know only the old CA trust certificates from both. The new CA does
// not sign the old one, because that would keep the old CA valid after it was removed because of a
// lost key.
func (b *Bundle) Rotated(from, next *CA, now time.Time) (*Bundle, error) {
	link, err := from.crossSign(next.cert, now)
	if err != nil {
		return nil, err
	}
	return &Bundle{certs: append(slices.Clone(b.certs), next.cert), crossSigned: append(slices.Clone(b.crossSigned), link)}, nil
}

// Newest returns a bundle that contains only the newest CA.
func (b *Bundle) Newest() *Bundle { return &Bundle{certs: b.certs[max(0, len(b.certs)-1):]} }

// Certificates returns the self-signed CA certificates, oldest first. The caller must not modify
// them.
func (b *Bundle) Certificates() []*x509.Certificate { return b.certs }

// SignerOf returns the CA in the bundle that signed cert, or nil.
func (b *Bundle) SignerOf(cert *x509.Certificate) *x509.Certificate {
	for _, ca := range b.certs {
		if cert.CheckSignatureFrom(ca) == nil {
			return ca
		}
	}
	return nil
}

// PEM encodes the bundle in the format that ParseBundle accepts.
func (b *Bundle) PEM() []byte { return encodeAll(b.certs, b.crossSigned) }

// Roots returns the self-signed certificates as PEM, for clients outside of the cluster.
func (b *Bundle) Roots() []byte { return encodeAll(b.certs) }

// Fingerprint returns the fingerprint of the newest CA.
func (b *Bundle) Fingerprint() Fingerprint {
	if len(b.certs) == 0 {
		return Fingerprint{}
	}
	return FingerprintOf(b.certs[len(b.certs)-1])
}

// OldestSigner returns the fingerprint of the oldest CA that cross-signed the newest CA. A client
// that knows this CA trusts certificates from both. If there is no cross-signature because the old
// keys were lost, it returns the fingerprint of the newest CA.
func (b *Bundle) OldestSigner() Fingerprint {
	if len(b.certs) == 0 {
		return Fingerprint{}
	}
	newest := b.certs[len(b.certs)-1]
	for _, ca := range b.certs {
		for _, link := range b.crossSigned {
			if bytes.Equal(link.RawSubjectPublicKeyInfo, newest.RawSubjectPublicKeyInfo) && link.CheckSignatureFrom(ca) == nil {
				return FingerprintOf(ca)
			}
		}
	}
	return FingerprintOf(newest)
}

// Has reports whether the bundle contains the CA with fingerprint f.
func (b *Bundle) Has(f Fingerprint) bool {
	return slices.ContainsFunc(b.certs, func(ca *x509.Certificate) bool { return FingerprintOf(ca) == f })
}

// Pool returns the CAs as a certificate pool for crypto/tls.
func (b *Bundle) Pool() *x509.CertPool {
	pool := x509.NewCertPool()
	for _, cert := range b.certs {
		pool.AddCert(cert)
	}
	return pool
}

// Verify verifies a certificate chain, leaf first, at time now, and returns the leaf's identity.
// usage is the role of the peer: x509.ExtKeyUsageClientAuth or x509.ExtKeyUsageServerAuth.
func (b *Bundle) Verify(chain []*x509.Certificate, usage x509.ExtKeyUsage, now time.Time) (Identity, error) {
	if len(chain) == 0 {
		return Identity{}, errors.New("no certificate")
	}
	between := x509.NewCertPool()
	for _, cert := range chain[1:] {
		between.AddCert(cert)
	}
	_, err := chain[0].Verify(x509.VerifyOptions{
		Roots: b.Pool(), Intermediates: between, CurrentTime: now,
		KeyUsages: []x509.ExtKeyUsage{usage},
	})
	if err != nil {
		return Identity{}, fmt.Errorf("verify certificate: %w", err)
	}
	return IdentityOf(chain[0])
}

// VerifyAtExpiry verifies a PEM chain as of the leaf's expiry time, so it accepts an expired
// certificate.
func (b *Bundle) VerifyAtExpiry(chain []byte, usage x509.ExtKeyUsage) (*x509.Certificate, Identity, error) {
	certs, err := parseCertificates(chain)
	if err != nil {
		return nil, Identity{}, fmt.Errorf("parse certificate: %w", err)
	}
	id, err := b.Verify(certs, usage, certs[0].NotAfter)
	return certs[0], id, err
}

// SignerOfChain returns the CA fingerprint from a PEM chain that consists of a leaf certificate and
// its CA.
func SignerOfChain(chain []byte) (Fingerprint, error) {
	certs, err := parseCertificates(chain)
	if err != nil || len(certs) < 2 {
		return Fingerprint{}, errors.Join(errors.New("expected a certificate followed by its CA"), err)
	}
	return FingerprintOf(certs[1]), nil
}

func union(have, more []*x509.Certificate) []*x509.Certificate {
	out := slices.Clone(have)
	for _, cert := range more {
		if !slices.ContainsFunc(out, cert.Equal) {
			out = append(out, cert)
		}
	}
	return out
}

func encodeAll(lists ...[]*x509.Certificate) []byte {
	var text []byte
	for _, certs := range lists {
		for _, cert := range certs {
			text = append(text, encodeCertificate(cert.Raw)...)
		}
	}
	return text
}

func parseCertificates(text []byte) ([]*x509.Certificate, error) {
	var certs []*x509.Certificate
	for {
		block, rest := pem.Decode(text)
		if block == nil {
			break
		}
		text = rest
		if block.Type != "CERTIFICATE" {
			return nil, fmt.Errorf("unexpected PEM block %q, want CERTIFICATE", block.Type)
		}
		if len(certs) == maxBundle {
			return nil, fmt.Errorf("more than %d certificates", maxBundle)
		}
		cert, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return nil, err
		}
		certs = append(certs, cert)
	}
	if len(certs) == 0 {
		return nil, errors.New("no certificate")
	}
	return certs, nil
}

func encodeCertificate(der []byte) []byte {
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
}
