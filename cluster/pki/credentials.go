package pki

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"time"
)

// Credentials holds a node's certificate, its private key and the CAs that it trusts. It is
// immutable; a renewal creates a new value.
type Credentials struct {
	Identity Identity
	CAs      *Bundle
	// Certificate includes the chain to every trusted CA, because a joining node or a token holder
	// knows the hash of only one CA.
	Certificate tls.Certificate

	ca Fingerprint // signing CA; cached because finding it verifies a signature and every heartbeat reports it
}

// NewCredentials combines a PEM chain from CA.Grant with its key. It checks that they match and
// that the CAs trust the certificate. An expired certificate is accepted.
func NewCredentials(chain []byte, key *Key, cas *Bundle) (*Credentials, error) {
	certs, err := parseCertificates(chain)
	if err != nil {
		return nil, fmt.Errorf("parse certificate: %w", err)
	}
	leaf := certs[0]
	if !key.matches(leaf) {
		return nil, errors.New("the certificate does not match the private key")
	}
	id, err := cas.Verify(certs, x509.ExtKeyUsageServerAuth, leaf.NotAfter)
	if err != nil {
		return nil, err
	}
	pair := tls.Certificate{PrivateKey: key.signer, Leaf: leaf}
	// OpenSSL follows the first issuer that it finds, so the cross-signed certificates precede the self-signed ones.
	for _, cert := range union(union(certs[:1], cas.crossSigned), union(certs, cas.certs)) {
		pair.Certificate = append(pair.Certificate, cert.Raw)
	}
	c := &Credentials{Identity: id, CAs: cas, Certificate: pair}
	if ca := cas.SignerOf(leaf); ca != nil {
		c.ca = FingerprintOf(ca)
	}
	return c, nil
}

// KeyHash returns the SHA-256 of the node's public key.
func (c *Credentials) KeyHash() []byte { return KeyHash(c.Certificate.Leaf) }

// Expires returns the certificate's expiry time.
func (c *Credentials) Expires() time.Time { return c.Certificate.Leaf.NotAfter }

// RenewAt returns the time at which the certificate should be renewed.
func (c *Credentials) RenewAt() time.Time { return RenewAt(c.Certificate.Leaf) }

// RenewAt returns the time at which cert should be renewed: between 50 and 80 % of its lifetime.
// The time is derived from a hash of the certificate, so it is stable across restarts and nodes do
// not all renew at once.
func RenewAt(cert *x509.Certificate) time.Time {
	begin := cert.NotBefore.Add(backdate)
	if !begin.Before(cert.NotAfter) {
		begin = cert.NotBefore // the certificate is short-lived and from release eb409d8, which set NotBefore only an hour into the past
	}
	life := cert.NotAfter.Sub(begin)
	jitter := float64(binary.BigEndian.Uint32(Hash(string(cert.Raw)))) / math.MaxUint32
	return begin.Add(time.Duration(float64(life) * (0.5 + 0.3*jitter)))
}

// CA returns the fingerprint of the CA that signed the certificate, or the zero value if the node
// no longer trusts that CA.
func (c *Credentials) CA() Fingerprint { return c.ca }

// Chain returns the certificate and its chain to the CAs as PEM.
func (c *Credentials) Chain() []byte {
	var text []byte
	for _, der := range c.Certificate.Certificate {
		text = append(text, encodeCertificate(der)...)
	}
	return text
}

func (c *Credentials) String() string { return c.Identity.String() }

// LogValue shows the identity in logs.
func (c *Credentials) LogValue() slog.Value { return c.Identity.LogValue() }

// MarshalText keeps the private key out of all encodings.
func (c *Credentials) MarshalText() ([]byte, error) { return []byte(c.String()), nil }
