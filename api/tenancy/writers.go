package tenancy

import (
	"cmp"
	"context"
	"crypto/x509"
	"maps"
	"net/http"
	"sync"
	"time"

	"github.com/muster-metrics/muster/api/listener"
	"github.com/muster-metrics/muster/api/tokenuse"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

const (
	// WriterAge is how long a sender counts as current after its last write.
	WriterAge = tokenuse.RecentWrite
	// maxWriters limits the entries of a WriterLog, because senders can make up tenant IDs.
	maxWriters = 20_000
)

// A Writer describes how senders identify themselves when they write for a tenant. It holds no secret.
type Writer struct {
	Tenant string `json:"tenant"`
	// From is the tenant of the request, if split_tenant_label has sent the series to another.
	From   string `json:"from,omitempty"`
	Header bool   `json:"header,omitempty"` // whether a header names the tenant of the request
	// Owner and Token are the IDs of the request's token and of its tenant.
	Owner   string  `json:"owner,omitempty"`
	Token   string  `json:"token,omitempty"`
	Subject Subject `json:"subject,omitzero"`
	// Router is true for a Thanos router with a certificate from the cluster CA.
	Router bool `json:"router,omitempty"`
	Bound  bool `json:"bound,omitempty"` // whether that certificate is bound to the tenant
	// ClusterCA is true if the senders get a TLS certificate from the cluster's CA.
	ClusterCA bool `json:"cluster_ca,omitempty"`
}

// Subject holds the fields of a client certificate that can name a tenant.
type Subject struct {
	CommonName   string `json:"cn,omitempty"`
	Organization string `json:"o,omitempty"`
	Unit         string `json:"ou,omitempty"`
}

// subjectOf returns the first value of each field. The certificate may be nil.
func subjectOf(cert *x509.Certificate) (s Subject) {
	if cert == nil {
		return s
	}
	s.CommonName = cert.Subject.CommonName
	if values := cert.Subject.Organization; len(values) > 0 {
		s.Organization = values[0]
	}
	if values := cert.Subject.OrganizationalUnit; len(values) > 0 {
		s.Unit = values[0]
	}
	return s
}

// field returns a field by its name in tenant_certificate_field. The names are the same as in Thanos.
func (s Subject) field(name string) (value string, known bool) {
	switch name {
	case "commonName", "":
		return s.CommonName, true
	case "organization":
		return s.Organization, true
	case "organizationalUnit":
		return s.Unit, true
	}
	return "", false
}

func (t *Authenticator) writerOf(r *http.Request, who identity) Writer {
	w := Writer{Tenant: who.tenant, Header: t.tenantHeader(r) != "", Subject: subjectOf(certificateOf(r))}
	w.ClusterCA = t.servesClusterCA && listener.IsTLS(r)
	if who.token != nil {
		w.Owner = who.owner()
		w.Token = who.token.GetId()
	}
	return w
}

// SplitWriter returns the Writer of the series that a request of the tenant from has for another tenant.
func SplitWriter(ctx context.Context, from, tenant string) Writer {
	w := Writer{Tenant: tenant, From: from, Header: true}
	if g := GrantOf(ctx); g != nil {
		w.Owner = g.Owner.GetId()
		w.Token = g.Token.GetId()
	}
	return w
}

// RequestTenant predicts the tenant of the writer's requests under the settings of st. If they would be refused, it
// returns the reason instead. It must agree with Authenticator.authenticate.
func (w Writer) RequestTenant(st *state.State) (tenant, refusal string) {
	s := st.Settings()
	tenant = cmp.Or(w.From, w.Tenant)
	certified, _ := w.Subject.field(s.GetTenantCertificateField())
	switch auth := s.GetTenantAuth(); {
	case w.Token != "" && auth == clusterpb.TenantAuth_AUTH_CERTIFICATE && certified != "" && certified != w.Owner:
		return "", "their client certificate contradicts their token"
	case w.Token != "" || w.Router:
	case auth == clusterpb.TenantAuth_AUTH_TOKEN:
		return "", "they send no token"
	case auth == clusterpb.TenantAuth_AUTH_CERTIFICATE && certified == "":
		return "", "they send neither a token nor a client certificate that names the tenant"
	case auth == clusterpb.TenantAuth_AUTH_CERTIFICATE && w.Header && certified != tenant:
		return "", "their client certificate contradicts their tenant header"
	case auth == clusterpb.TenantAuth_AUTH_CERTIFICATE:
		tenant = certified
	case !w.Header:
		tenant = s.GetDefaultTenant()
	}
	if err := Admit(st, tenant); err != nil {
		return "", err.Error()
	}
	return tenant, ""
}

// MaySplit predicts whether split_tenant_label may send the writer's series to another tenant than the request's.
func (w Writer) MaySplit(st *state.State, to string) bool {
	allowed := !w.Bound && st.Settings().GetTenantAuth() == clusterpb.TenantAuth_AUTH_HEADER
	if w.Token != "" {
		allowed = cmp.Or(w.From, w.Tenant) == w.Owner && state.AlsoCovers(state.TenantToken(st.Tenant(w.Owner), w.Token), st.Tenant(to))
	}
	return allowed && Admit(st, to) == nil
}

// A WriterLog holds the current writers of one node. The zero value is empty.
type WriterLog struct {
	mu         sync.Mutex
	writes     map[Writer]writeTimes
	swept      time.Time
	overflowed time.Time
}

type writeTimes struct{ first, last time.Time }

// Note records an accepted write.
func (l *WriterLog) Note(w Writer) {
	now := time.Now()
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.writes == nil {
		l.writes = map[Writer]writeTimes{}
	}
	if now.Sub(l.swept) > time.Minute {
		l.swept = now
		maps.DeleteFunc(l.writes, func(_ Writer, at writeTimes) bool { return now.Sub(at.last) > WriterAge })
	}
	at, known := l.writes[w]
	if len(l.writes) >= maxWriters && !known {
		l.overflowed = now
		return
	}
	l.writes[w] = writeTimes{cmp.Or(at.first, now), now}
}

// CurrentWriter is a Writer with the time since its last write.
type CurrentWriter struct {
	Writer
	Age time.Duration `json:"age"`
	// FirstAge is the time since the first write after its last long pause.
	FirstAge time.Duration `json:"first_age,omitempty"`
}

// Current returns the writers of the last WriterAge, and whether all of them were recorded.
func (l *WriterLog) Current() (all []CurrentWriter, complete bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for w, at := range l.writes {
		if age := time.Since(at.last); age <= WriterAge {
			all = append(all, CurrentWriter{w, age, time.Since(at.first)})
		}
	}
	return all, time.Since(l.overflowed) > WriterAge
}
