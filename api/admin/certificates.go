package admin

import (
	"bytes"
	"maps"
	"net/http"
	"slices"
	"time"

	"github.com/muster-metrics/muster/cluster/pki"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// caObject is a CA that the cluster trusts.
type caObject struct {
	Fingerprint string   `json:"fingerprint"` // SHA-256 of the CA's public key, as used in join tokens
	Created     string   `json:"created"`
	Expires     string   `json:"expires"`
	Newest      bool     `json:"newest"`
	KeyOn       []string `json:"key_on"` // live nodes that hold the CA's private key
}

// MemberCertificate describes a member's certificate, as reported by that member.
type MemberCertificate struct {
	Node    string `json:"node"`
	Serial  string `json:"serial,omitempty"` // certificate serial number; set only for the node that sent the response
	Expires string `json:"expires,omitempty"`
	RenewAt string `json:"renew_at,omitempty"`
	CA      string `json:"ca,omitempty"` // prefix of the CA's fingerprint
}

// rotationObject is the progress of a CA rotation.
type rotationObject struct {
	Since     string   `json:"since"`
	Finishing bool     `json:"finishing"`
	Awaited   []string `json:"awaited"` // members without a certificate from the newest CA
}

// Certificates lists the cluster's CAs and all certificates. It contains no secrets.
type Certificates struct {
	Node     string              `json:"node"`
	CAs      []caObject          `json:"cas"`
	Rotation *rotationObject     `json:"rotation,omitempty"`
	Members  []MemberCertificate `json:"members"`
	Issued   []issuedObject      `json:"issued"`
}

// CABundle has the certificates with which clients verify the nodes. Every role may read it, because operators
// configure senders.
type CABundle struct {
	PEM string `json:"pem"`
}

func (a *credentialAPI) caBundle(_ *http.Request, st *state.State) (object, error) {
	bundle, err := pki.ParseBundle(st.Cluster().GetCaCertificates())
	if err != nil {
		return object{}, err
	}
	return object{body: CABundle{PEM: string(bundle.Roots())}}, nil
}

func (a *credentialAPI) certificates(_ *http.Request, st *state.State) (object, error) {
	bundle, err := pki.ParseBundle(st.Cluster().GetCaCertificates())
	if err != nil {
		return object{}, err
	}
	reports := map[string]*clusterpb.Report{}
	for _, h := range a.node.Health() {
		reports[h.GetReport().GetNode()] = h.GetReport()
	}
	o := Certificates{Node: a.cfg.Name, Issued: []issuedObject{}, CAs: casOf(bundle, reports)}
	for _, m := range st.Members() {
		o.Members = append(o.Members, a.memberCertificate(m.GetName(), reports[m.GetName()]))
	}
	for _, i := range st.Cluster().GetIssued() {
		if i.GetExpiresMs() > time.Now().UnixMilli() {
			o.Issued = append(o.Issued, issuedOf(st, i))
		}
	}
	version := uint64(0)
	if under := st.Cluster().GetCaRotation(); under != nil {
		version = under.GetRevision()
		o.Rotation = &rotationObject{timeText(under.GetBegunMs()), under.GetRetiring(), append([]string{}, a.node.MembersWithoutNewCA()...)}
	}
	return object{o, version}, nil
}

func casOf(bundle *pki.Bundle, reports map[string]*clusterpb.Report) []caObject {
	var out []caObject
	for _, cert := range bundle.Certificates() {
		f := pki.FingerprintOf(cert)
		ca := caObject{
			Fingerprint: f.String(), Created: timeText(cert.NotBefore.UnixMilli()), Expires: timeText(cert.NotAfter.UnixMilli()),
			Newest: f == bundle.Fingerprint(), KeyOn: []string{},
		}
		for _, name := range slices.Sorted(maps.Keys(reports)) {
			if bytes.Equal(reports[name].GetCaKey(), f[:]) {
				ca.KeyOn = append(ca.KeyOn, name)
			}
		}
		out = append(out, ca)
	}
	return out
}

// memberCertificate describes a member's certificate, from the local credentials for this node and
// from the health report for other members.
func (a *credentialAPI) memberCertificate(name string, r *clusterpb.Report) MemberCertificate {
	if creds := a.node.Credentials(); creds != nil && name == a.cfg.Name {
		return ownCertificate(creds)
	}
	m := MemberCertificate{Node: name, Expires: timeText(r.GetCertificateExpiresMs()), RenewAt: timeText(r.GetCertificateRenewAtMs())}
	if ca := r.GetCertificateCa(); len(ca) == len(pki.Fingerprint{}) {
		m.CA = pki.Fingerprint(ca).Short()
	}
	return m
}
