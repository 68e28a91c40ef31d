package door

import (
	"bytes"
	"crypto/x509"
	"errors"
	"fmt"

	"github.com/muster-metrics/muster/cluster/pki"
)

var (
	errNoCertificate = errors.New("the peer presented no certificate")
	errNotReady      = errors.New("the cluster membership is not known yet")
)

// verify returns the identity in a certificate chain. It accepts only nodes of this cluster.
func (d *Door) verify(credentials *pki.Credentials, chain []*x509.Certificate, usage x509.ExtKeyUsage) (Identity, error) {
	if len(chain) == 0 {
		return Identity{}, errNoCertificate
	}
	id, err := credentials.CAs.Verify(chain, usage, d.cfg.Now())
	switch {
	case err != nil:
		return Identity{}, err
	case id.Cluster != credentials.Identity.Cluster:
		return Identity{}, fmt.Errorf("the peer's certificate is for cluster %s, this is %s", id.Cluster, credentials.Identity.Cluster)
	case id.Role != pki.RoleNode:
		return Identity{}, fmt.Errorf("the peer's certificate has the role %s, want %s", id.Role, pki.RoleNode)
	}
	return id, nil
}

// checkMember checks the peer's membership against the committed state. While there is no state,
// this node may dial peers but does not accept connections from them.
func (d *Door) checkMember(id Identity, keyHash []byte, dialled bool) error {
	members := d.members.Load()
	if members == nil || *members == nil {
		if dialled {
			return nil
		}
		return errNotReady
	}
	return (*members)(id.Name, id.Incarnation, keyHash)
}

// checkOpen checks the peer of an open connection again.
func (d *Door) checkOpen(c *Conn) error {
	credentials := d.credentials.Load()
	switch {
	case c.protocol == ProtocolSecret:
		return nil
	case credentials == nil:
		return ErrNoIdentity
	case c.protocol == ProtocolJoin:
		return nil
	case c.peer.Cluster != credentials.Identity.Cluster:
		return fmt.Errorf("the peer's certificate is for cluster %s, this is %s", c.peer.Cluster, credentials.Identity.Cluster)
	}
	return d.checkMember(c.peer, bytes.Clone(c.keyHash), c.dialled)
}
