package admin

import (
	"context"
	"encoding/base64"
	"net/http"
	"strconv"
	"time"

	"github.com/muster-metrics/muster/cluster/pki"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// issuedObject is the API representation of a client certificate that the cluster issued for
// reading or writing samples.
type issuedObject struct {
	Serial  string `json:"serial"`
	Role    string `json:"role"`
	Name    string `json:"name"`
	Tenant  string `json:"tenant,omitempty"` // tenant that the certificate is restricted to; empty means all tenants
	Created string `json:"created"`
	By      string `json:"created_by,omitempty"`
	Expires string `json:"expires"`
	// Dead is the reason why an unexpired certificate is no longer accepted.
	Dead string `json:"dead,omitempty"`
}

func issuedOf(st *state.State, i *clusterpb.IssuedCertificate) issuedObject {
	o := issuedObject{
		Serial: i.GetSerial(), Role: i.GetRole(), Name: i.GetName(), Tenant: i.GetTenant(),
		Created: timeText(i.GetCreatedMs()), By: i.GetCreatedBy(), Expires: timeText(i.GetExpiresMs()),
	}
	if i.GetTenant() != "" && st.Tenant(i.GetTenant()).GetIncarnation() != i.GetTenantIncarnation() {
		o.Dead = "its tenant was deleted"
	}
	return o
}

// issueCertificate signs a certificate request. The private key stays with the caller.
func (a *credentialAPI) issueCertificate(w http.ResponseWriter, r *http.Request, dry bool) (any, error) {
	req, err := issueOf(r)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(r.Context(), a.cfg.ChangeTimeout)
	defer cancel()
	if dry {
		return a.rehearseIssue(ctx, req)
	}
	made, err := a.node.IssueCertificate(ctx, req)
	if err != nil {
		return nil, err
	}
	w.Header().Set("Muster-Revision", strconv.FormatUint(made.Answer.GetRevision(), 10))
	return struct {
		issuedObject
		Certificate string `json:"certificate"`
		CA          string `json:"ca"`
		Outcome
	}{issuedOf(a.node.State(), made.Record), string(made.Chain), string(made.Roots), outcomeOf(made.Answer)}, nil
}

func outcomeOf(answer *clusterpb.ProposeResponse) Outcome {
	return Outcome{
		Revision: answer.GetRevision(),
		Applied:  append([]string{}, answer.GetApplied()...), Pending: append([]string{}, answer.GetPending()...),
	}
}

func issueOf(r *http.Request) (state.CertificateRequest, error) {
	var o struct {
		CSR    string    `json:"csr"` // base64-encoded DER of a PKCS #10 request
		Role   string    `json:"role"`
		Name   string    `json:"name"`
		Tenant string    `json:"tenant"`
		TTL    *duration `json:"ttl"`
	}
	if err := decode(r, &o); err != nil {
		return state.CertificateRequest{}, err
	}
	csr, err := base64.StdEncoding.DecodeString(o.CSR)
	if err != nil || len(csr) == 0 {
		return state.CertificateRequest{}, bad("csr", "csr: want a certificate request (PKCS #10, DER) in base64")
	}
	life, err := o.TTL.milliseconds("ttl")
	if err != nil {
		return state.CertificateRequest{}, err
	}
	c := callerOf(r)
	req := state.CertificateRequest{CSR: csr, Role: o.Role, Name: o.Name, Tenant: o.Tenant, Actor: c.actor, Source: c.source}
	if life != nil {
		req.Life = time.Duration(*life) * time.Millisecond
	}
	return req, nil
}

// rehearseIssue performs a dry run of issuing a certificate.
func (a *credentialAPI) rehearseIssue(ctx context.Context, req state.CertificateRequest) (any, error) {
	cmd, err := req.Command(a.node.Time())
	if err != nil {
		return nil, err
	}
	answer, err := a.rehearse(ctx, cmd)
	if err != nil {
		return nil, err
	}
	if answer.GetRefusal() != nil {
		return nil, refusal(answer.GetRefusal())
	}
	out := outcomeOf(answer)
	out.DryRun = true
	return out, nil
}

func (a *credentialAPI) revokeCertificate(r *http.Request) (change, error) {
	return change{command: &clusterpb.Command{Change: &clusterpb.Command_RevokeCertificate{
		RevokeCertificate: &clusterpb.RevokeCertificate{Serial: r.PathValue("serial")},
	}}}, nil
}

// rotateCA starts a CA rotation. With `"finish": true`, it instead requests that the old CA be
// dropped once no member needs it.
func (a *credentialAPI) rotateCA(r *http.Request) (change, error) {
	var o struct {
		Finish bool `json:"finish"`
	}
	if err := decode(r, &o); err != nil {
		return change{}, err
	}
	cmd := &clusterpb.Command{Change: &clusterpb.Command_RotateCa{RotateCa: &clusterpb.RotateCA{}}}
	if o.Finish {
		cmd.Change = &clusterpb.Command_RetireCa{RetireCa: &clusterpb.RetireCA{}}
	}
	var answer Rotated
	if a.cfg.CAWarnings != nil {
		answer.Warnings = a.cfg.CAWarnings(r.Context(), a.node.State())
	}
	return change{command: cmd, answer: func(out Outcome) any {
		answer.Outcome = out
		return answer
	}}, nil
}

// Rotated is the response to a step of a CA rotation.
type Rotated struct {
	Outcome
	FieldWarnings
}

// renewCertificate obtains a new certificate for this node.
func (a *credentialAPI) renewCertificate(_ http.ResponseWriter, r *http.Request, dry bool) (any, error) {
	if err := decode(r, &struct{}{}); err != nil {
		return nil, err
	}
	if a.node.Credentials() == nil {
		return nil, state.ErrNoCluster
	}
	if !dry {
		ctx, cancel := context.WithTimeout(r.Context(), a.cfg.ChangeTimeout)
		defer cancel()
		if err := a.node.RenewCertificate(ctx); err != nil {
			return nil, &problem{
				code: http.StatusServiceUnavailable, Message: err.Error(),
				Next: "`muster cert show` lists the nodes that have the CA key",
			}
		}
		c := callerOf(r)
		a.log.Info("certificate renewed on request", "actor", c.actor, "source", c.source)
	}
	return struct {
		MemberCertificate
		DryRun bool `json:"dry_run,omitempty"`
	}{ownCertificate(a.node.Credentials()), dry}, nil
}

func ownCertificate(creds *pki.Credentials) MemberCertificate {
	leaf := creds.Certificate.Leaf
	return MemberCertificate{
		Node: creds.Identity.Name, Serial: pki.SerialText(leaf.SerialNumber), Expires: timeText(creds.Expires().UnixMilli()),
		RenewAt: timeText(creds.RenewAt().UnixMilli()), CA: creds.CA().Short(),
	}
}
