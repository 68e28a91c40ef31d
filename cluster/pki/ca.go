package pki

import (
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"math/big"
	"net"
	"net/url"
	"time"
)

const (
	caLifetime   = 10 * 365 * 24 * time.Hour
	leafLifetime = 30 * 24 * time.Hour
	// backdate is subtracted from a certificate's NotBefore to tolerate nodes whose clocks lag the
	// signer's. A hardware clock set to local time is up to 14 hours ahead until NTP corrects it,
	// and a cluster's CA is often created in that period.
	backdate = 24 * time.Hour
	// maxHosts limits the host names in one certificate.
	maxHosts = 16
)

// SharedHost is a name in the certificate of every node, so that clients can verify any node behind a TCP load balancer
// or a DNS name. It is never resolved.
const SharedHost = "muster.internal"

// CA signs certificates. It is immutable. Only Raft voters hold its key.
type CA struct {
	cert *x509.Certificate
	key  *Key
}

// NewCA creates a cluster CA with a new key.
func NewCA(cluster string, now time.Time) (*CA, error) {
	key, err := NewKey()
	if err != nil {
		return nil, fmt.Errorf("create CA: %w", err)
	}
	return NewCAWith(key, cluster, now)
}

// NewCAWith creates a cluster CA with an existing key.
func NewCAWith(key *Key, cluster string, now time.Time) (*CA, error) {
	if !clusterForm.MatchString(cluster) {
		return nil, fmt.Errorf("create CA: invalid cluster ID %q", cluster)
	}
	template := &x509.Certificate{
		SerialNumber:          NewSerial(),
		Subject:               pkix.Name{Organization: []string{"muster"}, CommonName: commonName("muster CA of " + cluster)},
		NotBefore:             now.Add(-backdate),
		NotAfter:              now.Add(caLifetime),
		KeyUsage:              x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
		BasicConstraintsValid: true,
		IsCA:                  true,
		MaxPathLen:            1, // allows cross-signing the next CA; see Bundle.Rotated
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.signer.Public(), key.signer)
	if err != nil {
		return nil, fmt.Errorf("create CA: %w", err)
	}
	cert, err := x509.ParseCertificate(der)
	if err != nil {
		return nil, fmt.Errorf("create CA: %w", err)
	}
	return &CA{cert, key}, nil
}

// ErrUnknownCAKey means that a CA key matches none of the CA certificates.
var ErrUnknownCAKey = errors.New("the CA key matches none of the CA certificates")

// NewCAFrom returns the CA for key, using the matching certificate in bundle.
func NewCAFrom(bundle *Bundle, key *Key) (*CA, error) {
	for _, cert := range bundle.certs {
		if key.matches(cert) {
			return &CA{cert, key}, nil
		}
	}
	return nil, ErrUnknownCAKey
}

// Certificate returns the CA's certificate. The caller must not modify it.
func (c *CA) Certificate() *x509.Certificate { return c.cert }

// Key returns the CA's private key.
func (c *CA) Key() *Key { return c.key }

// Fingerprint returns the hash of the CA's public key.
func (c *CA) Fingerprint() Fingerprint { return FingerprintOf(c.cert) }

// Bundle returns a bundle that contains only this CA.
func (c *CA) Bundle() *Bundle { return NewBundle(c.cert) }

// Grant describes a certificate to issue.
type Grant struct {
	Identity Identity
	// Life is the certificate's lifetime, capped at the CA's expiry. Default 30 days.
	Life time.Duration
	// Serial is the certificate's serial number. If nil, a random number is used.
	Serial *big.Int
	// Hosts are DNS names and addresses by which clients outside of the cluster know the
	// node. Members ignore them.
	Hosts []string
}

// Grant issues a certificate for the request's key and returns it as PEM, followed by the CA's
// certificate. The caller must have authenticated the requester as g.Identity.
func (c *CA) Grant(req *Request, g Grant, now time.Time) ([]byte, error) {
	id := g.Identity
	if err := id.Validate(); err != nil {
		return nil, fmt.Errorf("sign certificate: %w", err)
	}
	if len(g.Hosts) > maxHosts {
		return nil, fmt.Errorf("sign certificate of %s: %d host names, want at most %d", id.Name, len(g.Hosts), maxHosts)
	}
	template := g.template(now)
	if template.NotAfter.After(c.cert.NotAfter) {
		template.NotAfter = c.cert.NotAfter
	}
	der, err := x509.CreateCertificate(rand.Reader, template, c.cert, req.csr.PublicKey, c.key.signer)
	if err != nil {
		return nil, fmt.Errorf("sign certificate of %s: %w", id.Name, err)
	}
	return append(encodeCertificate(der), encodeCertificate(c.cert.Raw)...), nil
}

func (g Grant) template(now time.Time) *x509.Certificate {
	if g.Life <= 0 {
		g.Life = leafLifetime
	}
	if g.Serial == nil {
		g.Serial = NewSerial()
	}
	id := g.Identity
	template := &x509.Certificate{
		SerialNumber:          g.Serial,
		Subject:               pkix.Name{Organization: []string{"muster"}, OrganizationalUnit: []string{id.Role}, CommonName: commonName(id.Name)},
		NotBefore:             now.Add(-backdate),
		NotAfter:              now.Add(g.Life),
		KeyUsage:              x509.KeyUsageDigitalSignature,
		ExtKeyUsage:           []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
		BasicConstraintsValid: true,
		URIs:                  []*url.URL{id.URI()},
	}
	if id.Role == RoleNode { // only nodes act as TLS servers
		template.ExtKeyUsage = append(template.ExtKeyUsage, x509.ExtKeyUsageServerAuth)
	}
	for _, host := range g.Hosts {
		if ip := net.ParseIP(host); ip != nil {
			template.IPAddresses = append(template.IPAddresses, ip)
		} else if nameForm.MatchString(host) {
			template.DNSNames = append(template.DNSNames, host)
		}
	}
	return template
}

// crossSign signs the public key of another CA, so that clients that trust this CA also trust the
// other CA.
func (c *CA) crossSign(other *x509.Certificate, now time.Time) (*x509.Certificate, error) {
	template := &x509.Certificate{
		SerialNumber:          NewSerial(),
		Subject:               other.Subject,
		SubjectKeyId:          other.SubjectKeyId,
		AuthorityKeyId:        c.cert.SubjectKeyId, // Go omits it for equal subjects, and OpenSSL then sees a self-signed certificate
		NotBefore:             now.Add(-backdate),
		NotAfter:              other.NotAfter,
		KeyUsage:              x509.KeyUsageCertSign,
		BasicConstraintsValid: true,
		IsCA:                  true,
		MaxPathLenZero:        true,
	}
	if template.NotAfter.After(c.cert.NotAfter) {
		template.NotAfter = c.cert.NotAfter
	}
	der, err := x509.CreateCertificate(rand.Reader, template, c.cert, other.PublicKey, c.key.signer)
	if err != nil {
		return nil, fmt.Errorf("cross-sign CA: %w", err)
	}
	return x509.ParseCertificate(der)
}

// SerialText formats a serial number as 32 hex digits.
func SerialText(n *big.Int) string { return fmt.Sprintf("%032x", n) }

// ParseSerial parses the output of SerialText.
func ParseSerial(text string) (*big.Int, error) {
	n, ok := new(big.Int).SetString(text, 16)
	if !ok || n.Sign() <= 0 || SerialText(n) != text {
		return nil, fmt.Errorf("serial number %.64q: want 32 lower-case hex digits", text)
	}
	return n, nil
}

// commonName truncates a name to the 64 characters that X.509 allows. The common name is only for
// display; the identity is in the URI.
func commonName(name string) string { return name[:min(len(name), 64)] }

// NewSerial returns a random serial number for a certificate.
func NewSerial() *big.Int {
	n, _ := rand.Int(rand.Reader, new(big.Int).Lsh(big.NewInt(1), 127)) // rand.Reader never fails
	return n.Add(n, big.NewInt(1))
}
