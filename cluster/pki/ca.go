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
	caLife   = 10 * 365 * 24 * time.Hour
	leafLife = 30 * 24 * time.Hour
	// backdate makes certificates valid earlier than they are made, for nodes whose clocks are
	// behind the signer's. A hardware clock in local time is up to 14 hours ahead until NTP
	// corrects it, and the CA of a cluster is often made just then.
	backdate = 24 * time.Hour
	// maxHosts limits the host names in one certificate.
	maxHosts = 16
)

// CA signs certificates. It is immutable. Only voters have it.
type CA struct {
	cert *x509.Certificate
	key  *Key
}

// NewCA makes a CA with a new key for a cluster.
func NewCA(cluster string, now time.Time) (*CA, error) {
	key, err := NewKey()
	if err != nil {
		return nil, fmt.Errorf("make CA: %w", err)
	}
	return NewCAWith(key, cluster, now)
}

// NewCAWith makes a CA with an existing key.
func NewCAWith(key *Key, cluster string, now time.Time) (*CA, error) {
	if !clusterForm.MatchString(cluster) {
		return nil, fmt.Errorf("make CA: cluster id %q", cluster)
	}
	template := &x509.Certificate{
		SerialNumber:          NewSerial(),
		Subject:               pkix.Name{Organization: []string{"muster"}, CommonName: commonName("muster CA of " + cluster)},
		NotBefore:             now.Add(-backdate),
		NotAfter:              now.Add(caLife),
		KeyUsage:              x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
		BasicConstraintsValid: true,
		IsCA:                  true,
		MaxPathLen:            1, // it may sign the next CA: see Bundle.Rotated
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.signer.Public(), key.signer)
	if err != nil {
		return nil, fmt.Errorf("make CA: %w", err)
	}
	cert, err := x509.ParseCertificate(der)
	if err != nil {
		return nil, fmt.Errorf("make CA: %w", err)
	}
	return &CA{cert, key}, nil
}

// ErrUnknownCAKey means that a CA key belongs to none of the CA certificates.
var ErrUnknownCAKey = errors.New("the CA key belongs to none of the CA certificates")

// NewCAFrom makes a CA of its key and its certificate in the bundle.
func NewCAFrom(bundle *Bundle, key *Key) (*CA, error) {
	for _, cert := range bundle.certs {
		if key.matches(cert) {
			return &CA{cert, key}, nil
		}
	}
	return nil, ErrUnknownCAKey
}

// Certificate is the CA's certificate. It is shared and must not be written to.
func (c *CA) Certificate() *x509.Certificate { return c.cert }

// Key is the CA's key.
func (c *CA) Key() *Key { return c.key }

// Fingerprint identifies the CA.
func (c *CA) Fingerprint() Fingerprint { return FingerprintOf(c.cert) }

// Bundle returns a bundle with this CA alone.
func (c *CA) Bundle() *Bundle { return NewBundle(c.cert) }

// Grant is the content of a certificate.
type Grant struct {
	Identity Identity
	// Life is how long the certificate is valid, at most as long as the CA's. Default 30
	// days.
	Life time.Duration
	// Serial is the serial number; nil means a random one.
	Serial *big.Int
	// Hosts are DNS names and addresses by which clients outside of the cluster know the
	// node. Members ignore them.
	Hosts []string
}

// Grant issues a certificate for the request's key. The result is that certificate and the
// CA's, as PEM. The caller has checked that the requester is g.Identity.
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
		g.Life = leafLife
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
	if id.Role == RoleNode { // only nodes are servers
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

// crossSign signs the public key of another CA. Whoever trusts this CA then trusts the
// other one too.
func (c *CA) crossSign(other *x509.Certificate, now time.Time) (*x509.Certificate, error) {
	template := &x509.Certificate{
		SerialNumber:          NewSerial(),
		Subject:               other.Subject,
		SubjectKeyId:          other.SubjectKeyId,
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
		return nil, fmt.Errorf("sign a CA: %w", err)
	}
	return x509.ParseCertificate(der)
}

// SerialText is the text of a serial number: 32 hex digits.
func SerialText(n *big.Int) string { return fmt.Sprintf("%032x", n) }

// ParseSerial reads what SerialText wrote.
func ParseSerial(text string) (*big.Int, error) {
	n, ok := new(big.Int).SetString(text, 16)
	if !ok || n.Sign() <= 0 || SerialText(n) != text {
		return nil, fmt.Errorf("serial number %.64q: want 32 lower-case hex digits", text)
	}
	return n, nil
}

// commonName cuts a name to the 64 characters that X.509 allows. It is for people; the
// identity is in the URI.
func commonName(name string) string { return name[:min(len(name), 64)] }

// NewSerial returns a random serial number for a certificate.
func NewSerial() *big.Int {
	n, _ := rand.Int(rand.Reader, new(big.Int).Lsh(big.NewInt(1), 127)) // rand.Reader never fails
	return n.Add(n, big.NewInt(1))
}
