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

// maxBundle limits the certificates in one PEM text.
const maxBundle = 32

// Bundle is the set of CAs that a cluster trusts. There is more than one while a CA is
// being replaced. It is immutable.
type Bundle struct {
	certs []*x509.Certificate // self-signed, the newest last
	// crossSigned are certificates of CAs' public keys, signed by the CA before. Nobody
	// trusts them by themselves. They lead from a CA that somebody knows to its
	// successor.
	crossSigned []*x509.Certificate
}

// NewBundle makes a bundle of these CAs, the newest last.
func NewBundle(cas ...*x509.Certificate) *Bundle { return &Bundle{certs: cas} }

// ParseBundle reads CA certificates, PEM. The newest of the self-signed ones must be the
// last.
func ParseBundle(text []byte) (*Bundle, error) {
	certs, err := parseCertificates(text)
	if err != nil {
		return nil, fmt.Errorf("parse CA certificates: %w", err)
	}
	b := &Bundle{}
	for _, cert := range certs {
		if !cert.IsCA || !cert.BasicConstraintsValid {
			return nil, fmt.Errorf("parse CA certificates: %q is no CA", cert.Subject.CommonName)
		}
		if cert.CheckSignature(cert.SignatureAlgorithm, cert.RawTBSCertificate, cert.Signature) == nil {
			b.certs = append(b.certs, cert)
		} else {
			b.crossSigned = append(b.crossSigned, cert)
		}
	}
	if len(b.certs) == 0 {
		return nil, errors.New("parse CA certificates: none of them is self-signed")
	}
	return b, nil
}

// With returns a bundle that has the CAs of more as well, as the newest.
func (b *Bundle) With(more *Bundle) *Bundle {
	return &Bundle{certs: union(b.certs, more.certs), crossSigned: union(b.crossSigned, more.crossSigned)}
}

// Rotated returns the bundle with the CA next as the newest one. The current CA from
// signs next as well, so that clients which know only the old CA trust certificates of
// both. next does not sign from: such a certificate would keep a CA valid that is removed
// because its key was lost.
func (b *Bundle) Rotated(from, next *CA, now time.Time) (*Bundle, error) {
	link, err := from.crossSign(next.cert, now)
	if err != nil {
		return nil, err
	}
	return &Bundle{certs: append(slices.Clone(b.certs), next.cert), crossSigned: append(slices.Clone(b.crossSigned), link)}, nil
}

// Newest returns a bundle with the newest CA alone.
func (b *Bundle) Newest() *Bundle { return &Bundle{certs: b.certs[max(0, len(b.certs)-1):]} }

// Certificates are the self-signed certificates of the CAs, the newest last. The caller
// must not write to them.
func (b *Bundle) Certificates() []*x509.Certificate { return b.certs }

// SignerOf returns the CA that signed a certificate; nil if it is none of these.
func (b *Bundle) SignerOf(cert *x509.Certificate) *x509.Certificate {
	for _, ca := range b.certs {
		if cert.CheckSignatureFrom(ca) == nil {
			return ca
		}
	}
	return nil
}

// PEM returns the text that ParseBundle reads.
func (b *Bundle) PEM() []byte { return encodeAll(b.certs, b.crossSigned) }

// Roots returns the self-signed certificates as PEM, for clients outside of the cluster.
func (b *Bundle) Roots() []byte { return encodeAll(b.certs) }

// Fingerprint identifies the newest CA, which new tokens carry.
func (b *Bundle) Fingerprint() Fingerprint {
	if len(b.certs) == 0 {
		return Fingerprint{}
	}
	return FingerprintOf(b.certs[len(b.certs)-1])
}

// OldestSigner identifies the oldest CA that has signed the newest one: a client that knows
// it trusts the certificates of both. If no other CA has signed the newest, because their
// keys were lost, it is the newest itself.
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

// Has says whether the bundle has the CA with that fingerprint.
func (b *Bundle) Has(f Fingerprint) bool {
	return slices.ContainsFunc(b.certs, func(ca *x509.Certificate) bool { return FingerprintOf(ca) == f })
}

// Pool returns the CAs for crypto/tls.
func (b *Bundle) Pool() *x509.CertPool {
	pool := x509.NewCertPool()
	for _, cert := range b.certs {
		pool.AddCert(cert)
	}
	return pool
}

// Verify checks a chain of certificates, leaf first, at the time now, and returns the
// identity in it. usage is the role of the peer: x509.ExtKeyUsageClientAuth or
// x509.ExtKeyUsageServerAuth.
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

// VerifyAtExpiry checks a chain (PEM) like Verify, at the time at which the leaf expires.
// So it accepts a certificate that has expired since.
func (b *Bundle) VerifyAtExpiry(chain []byte, usage x509.ExtKeyUsage) (*x509.Certificate, Identity, error) {
	certs, err := parseCertificates(chain)
	if err != nil {
		return nil, Identity{}, fmt.Errorf("parse certificate: %w", err)
	}
	id, err := b.Verify(certs, usage, certs[0].NotAfter)
	return certs[0], id, err
}

// SignerOfChain identifies the CA in a chain of a certificate and its CA, PEM.
func SignerOfChain(chain []byte) (Fingerprint, error) {
	certs, err := parseCertificates(chain)
	if err != nil || len(certs) < 2 {
		return Fingerprint{}, errors.Join(errors.New("no chain of a certificate and its CA"), err)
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
			return nil, fmt.Errorf("a PEM block %q among certificates", block.Type)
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
