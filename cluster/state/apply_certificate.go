package state

import (
	"bytes"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/muster-metrics/muster/cluster/pki"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

const (
	// maxIssued is the maximum number of valid reader and writer certificates.
	maxIssued = 1000
	// maxIssuedLife is the maximum validity of a reader or writer certificate, in milliseconds.
	maxIssuedLife = 10 * 365 * Day
)

var serialForm = regexp.MustCompile(`^[0-9a-f]{32}$`)

// rotateCA adds the new CA that the leader generated to the cluster's trusted CAs.
func rotateCA(e *edit, c *clusterpb.RotateCA) (uint64, *clusterpb.Refusal) {
	under := e.next.cluster.GetCaRotation()
	if r := e.expect("CA rotation", e.next.cluster.GetName(), under.GetRevision()); r != nil {
		return 0, r
	}
	if under != nil && !c.GetAgain() {
		return 0, Refuse(clusterpb.Refusal_EXISTS, "", "the CA is being replaced since %s: `muster cert show` tells who is awaited, `muster cert rotate-ca --finish` ends it",
			TimeText(under.GetBegunMs()))
	}
	if r := checkCAs(c.GetCaCertificates()); r != nil {
		return 0, r
	}
	e.setCluster(func(cl *clusterpb.Cluster) {
		cl.CaCertificates = bytes.Clone(c.GetCaCertificates())
		cl.CaRotation = &clusterpb.CARotation{Revision: e.rev, BegunMs: e.timeMs}
	})
	e.setEvent("CA rotation begun", e.next.cluster.GetName(), "")
	return e.rev, nil
}

// retireCA ends a CA rotation in two commands. The first marks the old CAs as retiring. The second,
// with the Drop field set, removes them along with the reader and writer certificates that they
// signed.
func retireCA(e *edit, c *clusterpb.RetireCA) (uint64, *clusterpb.Refusal) {
	under := e.next.cluster.GetCaRotation()
	if r := e.expect("CA rotation", e.next.cluster.GetName(), under.GetRevision()); r != nil {
		return 0, r
	}
	switch {
	case under == nil:
		return 0, NotFound("the CA is not being replaced: `muster cert rotate-ca` begins that")
	case !c.GetDrop() && under.GetRetiring():
		return under.GetRevision(), nil
	case !c.GetDrop():
		e.setCluster(func(cl *clusterpb.Cluster) { cl.CaRotation.Retiring = true })
		e.setEvent("CA rotation to be finished", e.next.cluster.GetName(), "")
		return under.GetRevision(), nil
	case !under.GetRetiring():
		return 0, Unsafe("", "nobody has asked that the old CA be dropped")
	}
	if r := checkCAs(c.GetCaCertificates()); r != nil {
		return 0, r
	}
	kept := e.next.validCertificates(e.timeMs)
	had := len(kept)
	kept = slices.DeleteFunc(kept, func(i *clusterpb.IssuedCertificate) bool { return i.GetCreatedMs() < under.GetBegunMs() })
	e.setCluster(func(cl *clusterpb.Cluster) {
		cl.CaCertificates, cl.CaRotation, cl.Issued = bytes.Clone(c.GetCaCertificates()), nil, kept
	})
	e.changed.Tokens = true
	e.setEvent("CA rotation finished", e.next.cluster.GetName(),
		fmt.Sprintf("the old CA is believed no more; %d certificates of readers and writers ended with it", had-len(kept)))
	return 0, nil
}

// checkCAs checks only the size of the CA certificates. The leader has already validated their
// content, and parsing them here could give different results in different releases.
func checkCAs(text []byte) *clusterpb.Refusal {
	if n := len(text); n == 0 || n > maxCertificates {
		return Invalid("ca_certificates", "the CA's certificates have %d bytes: want 1 to %d", n, maxCertificates)
	}
	return nil
}

// issueCertificate records a new reader or writer certificate in the state. The certificate is
// signed only after the command is committed.
func issueCertificate(e *edit, c *clusterpb.IssueCertificate) (uint64, *clusterpb.Refusal) {
	i := c.GetCertificate()
	if r := firstRefusal(e.expect("certificate", i.GetSerial(), 0), checkIssued(e, i)); r != nil {
		return 0, r
	}
	kept := e.next.validCertificates(e.timeMs)
	at, taken := findIssued(kept, i.GetSerial())
	switch {
	case taken:
		return 0, Refuse(clusterpb.Refusal_EXISTS, "serial", "there is a certificate %s already", i.GetSerial())
	case len(kept) >= maxIssued:
		return 0, LimitReached("name", "there are %d certificates of readers and writers: revoke some first", maxIssued)
	}
	next := &clusterpb.IssuedCertificate{
		Serial: i.GetSerial(), Role: i.GetRole(), Name: i.GetName(), Tenant: i.GetTenant(), KeyHash: bytes.Clone(i.GetKeyHash()),
		TenantIncarnation: e.next.Tenant(i.GetTenant()).GetIncarnation(),
		CreatedMs:         e.timeMs, ExpiresMs: i.GetExpiresMs(), CreatedBy: e.requester(),
	}
	e.setCluster(func(cl *clusterpb.Cluster) { cl.Issued = slices.Insert(kept, at, next) })
	e.changed.Tokens = true
	e.setEvent("certificate issued", next.GetName(), issuedText(next))
	return e.rev, nil
}

func checkIssued(e *edit, i *clusterpb.IssuedCertificate) *clusterpb.Refusal {
	switch {
	case !serialForm.MatchString(i.GetSerial()):
		return Invalid("serial", "serial number %s: want 32 hex digits", Quote(i.GetSerial()))
	case i.GetRole() != pki.RoleReader && i.GetRole() != pki.RoleWriter:
		return Invalid("role", "role %s: want reader or writer; nodes get theirs by joining", Quote(i.GetRole()))
	case i.GetExpiresMs() <= e.timeMs || i.GetExpiresMs() > e.timeMs+maxIssuedLife:
		return Invalid("ttl", "the certificate would end at %s: want a time within ten years", TimeText(i.GetExpiresMs()))
	}
	if r := firstRefusal(checkName("name", "name", i.GetName()), checkBytes("key_hash", i.GetKeyHash(), keyHashLen)); r != nil || i.GetTenant() == "" {
		return r
	}
	if r := checkTenantID("tenant", i.GetTenant()); r != nil {
		return r
	}
	if e.next.Tenant(i.GetTenant()) == nil {
		return NotFound("there is no tenant %s: create it first, since the certificate is bound to it and not to a later one of its name", i.GetTenant())
	}
	return nil
}

func revokeCertificate(e *edit, c *clusterpb.RevokeCertificate) (uint64, *clusterpb.Refusal) {
	i := e.next.IssuedCertificate(c.GetSerial())
	if i == nil {
		return 0, NotFound("there is no certificate %s of a reader or writer", Quote(c.GetSerial()))
	}
	kept := slices.DeleteFunc(e.next.validCertificates(e.timeMs), func(o *clusterpb.IssuedCertificate) bool { return o.GetSerial() == i.GetSerial() })
	e.setCluster(func(cl *clusterpb.Cluster) { cl.Issued = kept })
	e.changed.Tokens = true
	e.setEvent("certificate revoked", i.GetName(), issuedText(i))
	return 0, nil
}

// expireCertificates removes expired certificates and returns their number.
func expireCertificates(e *edit) int {
	kept := e.next.validCertificates(e.timeMs)
	gone := len(e.next.cluster.GetIssued()) - len(kept)
	if gone > 0 {
		e.setCluster(func(cl *clusterpb.Cluster) { cl.Issued = kept })
		e.changed.Tokens = true
	}
	return gone
}

// validCertificates returns a new list of the certificates that have not expired.
func (s *clusterFacts) validCertificates(now int64) []*clusterpb.IssuedCertificate {
	var kept []*clusterpb.IssuedCertificate
	for _, i := range s.cluster.GetIssued() {
		if i.GetExpiresMs() > now {
			kept = append(kept, i)
		}
	}
	return kept
}

func findIssued(list []*clusterpb.IssuedCertificate, serial string) (int, bool) {
	return slices.BinarySearchFunc(list, serial, func(i *clusterpb.IssuedCertificate, s string) int { return strings.Compare(i.GetSerial(), s) })
}

func issuedText(i *clusterpb.IssuedCertificate) string {
	whose := "all tenants"
	if i.GetTenant() != "" {
		whose = "tenant " + i.GetTenant()
	}
	return fmt.Sprintf("%s of %s, serial %s, until %s", i.GetRole(), whose, i.GetSerial(), TimeText(i.GetExpiresMs()))
}

// TimeText formats a time in Unix milliseconds.
func TimeText(ms int64) string { return time.UnixMilli(ms).UTC().Format(time.RFC3339) }
