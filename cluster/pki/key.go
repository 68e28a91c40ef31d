package pki

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"log/slog"
	"time"
)

// Key is a private key. Printing it never shows the key.
type Key struct{ signer *ecdsa.PrivateKey }

// NewKey generates an ECDSA P-256 key, which all current TLS clients support.
func NewKey() (*Key, error) {
	signer, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, fmt.Errorf("generate key: %w", err)
	}
	return &Key{signer}, nil
}

// ParseKey parses a PEM-encoded PKCS #8 key, as written by Key.PEM.
func ParseKey(text []byte) (*Key, error) {
	block, _ := pem.Decode(text)
	if block == nil || block.Type != "PRIVATE KEY" {
		return nil, errors.New("parse key: no PEM block PRIVATE KEY")
	}
	parsed, err := x509.ParsePKCS8PrivateKey(block.Bytes)
	if err != nil {
		return nil, errors.New("parse key: not PKCS #8") // the parser's error is dropped because it could contain the key
	}
	signer, ok := parsed.(*ecdsa.PrivateKey)
	if !ok {
		return nil, fmt.Errorf("parse key: got %T, want ECDSA", parsed)
	}
	return &Key{signer}, nil
}

// PEM returns the private key itself, for a file of mode 0600 or for another voter. It
// must never be logged.
func (k *Key) PEM() ([]byte, error) {
	der, err := x509.MarshalPKCS8PrivateKey(k.signer)
	if err != nil {
		return nil, fmt.Errorf("encode key: %w", err)
	}
	return pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}), nil
}

// Hash returns the SHA-256 of the public key (SPKI, DER). It equals the KeyHash of the key's
// certificate.
func (k *Key) Hash() []byte {
	der, err := x509.MarshalPKIXPublicKey(k.signer.Public())
	if err != nil {
		return nil // marshaling a P-256 key cannot fail
	}
	sum := sha256.Sum256(der)
	return sum[:]
}

func (k *Key) String() string { return "[private key]" }

// Format keeps the key out of all formatted output.
func (k *Key) Format(s fmt.State, _ rune) { _, _ = s.Write([]byte(k.String())) }

// LogValue keeps the key out of logs.
func (k *Key) LogValue() slog.Value { return slog.StringValue(k.String()) }

// MarshalText keeps the key out of all encodings.
func (k *Key) MarshalText() ([]byte, error) {
	return nil, errors.New("a private key cannot be marshaled as text")
}

func (k *Key) matches(c *x509.Certificate) bool { return k.signer.PublicKey.Equal(c.PublicKey) }

// selfSignedLifetime is how long a self-signed certificate is valid.
const selfSignedLifetime = time.Hour

// SelfSigned returns a self-signed certificate with the given organizational units. Peers do not
// verify its name; a handshake with it only proves that the server holds the key.
func (k *Key) SelfSigned(name string, now time.Time, units ...string) (tls.Certificate, error) {
	template := &x509.Certificate{
		SerialNumber: NewSerial(),
		Subject:      pkix.Name{Organization: []string{"muster"}, OrganizationalUnit: units, CommonName: commonName(name)},
		NotBefore:    now.Add(-backdate), NotAfter: now.Add(selfSignedLifetime),
		KeyUsage:    x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, k.signer.Public(), k.signer)
	if err != nil {
		return tls.Certificate{}, fmt.Errorf("create self-signed certificate: %w", err)
	}
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: k.signer}, nil
}
