package admin

import (
	"crypto/x509"
	"encoding/base64"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/muster-metrics/muster/cluster/pki"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// csr returns a certificate signing request for a new key, encoded as the API expects.
func csr(t *testing.T) string {
	t.Helper()
	key, err := pki.NewKey()
	ok(t, err)
	der, err := pki.NewRequest(key, "x")
	ok(t, err)
	return base64.StdEncoding.EncodeToString(der)
}

// certificates exercises the certificate operations of the API. All nodes must be up.
func (d *document) certificates(b *testNode) {
	d.t.Helper()
	wish := fmt.Sprintf(`{"csr":%q,"role":"reader","name":"thanos","tenant":"c","ttl":"30d"}`, csr(d.t))
	d.call(b, "POST", "/certificates", "/certificates?dry_run=true", wish, 200)
	var made struct{ Serial, Certificate, CA string }
	d.call(b, "POST", "/certificates", "/certificates", wish, 200).as(&made)
	roots, err := pki.ParseBundle([]byte(made.CA))
	ok(d.t, err)
	leaf, id, err := roots.VerifyAtExpiry([]byte(made.Certificate), x509.ExtKeyUsageClientAuth)
	ok(d.t, err)
	if id.Role != "reader" || id.Name != "thanos" || id.Tenant != "c" || time.Until(leaf.NotAfter) < 29*24*time.Hour {
		d.t.Errorf("issued to %v until %v", id, leaf.NotAfter)
	}
	d.call(b, "GET", "/certificates", "/certificates", "", 200)
	var bundle CABundle
	d.call(b, "GET", "/ca", "/ca", "", 200).as(&bundle)
	if bundle.PEM != made.CA {
		d.t.Errorf("the CA is %q, want %q", bundle.PEM, made.CA)
	}
	d.call(b, "DELETE", "/certificates/{serial}", "/certificates/"+made.Serial, "", 200)
	d.call(b, "DELETE", "/certificates/{serial}", "/certificates/"+made.Serial, "", 404)
	d.call(b, "POST", "/certificates/renew", "/certificates/renew?dry_run=true", "", 200)
	d.call(b, "POST", "/certificates/renew", "/certificates/renew", "", 200)
	d.call(b, "POST", "/certificates/rotate", "/certificates/rotate", `{"finish":true}`, 404)
	d.call(b, "POST", "/certificates/rotate", "/certificates/rotate?dry_run=true", `{}`, 200)
	d.call(b, "POST", "/certificates/rotate", "/certificates/rotate", ``, 200)
	d.call(b, "GET", "/certificates", "/certificates", "", 200)
	d.call(b, "POST", "/certificates/rotate", "/certificates/rotate", `{}`, 409)
	d.call(b, "POST", "/certificates/rotate", "/certificates/rotate", `{"finish":true}`, 200)
	testkit.Until(d.t, "the old CA is dropped", func() bool {
		return len(b.node.Credentials().CAs.Certificates()) == 1 && b.node.State().Cluster().GetCaRotation() == nil
	})
}

func TestBadCertificateRequests(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newCluster(t)
		before := b.node.State().Cluster().GetIssued()
		good := csr(t)
		for name, c := range map[string]struct {
			body, field string
			code        int
		}{
			"nothing":             {`{}`, "csr", 400},
			"no base64":           {`{"csr":"?","role":"reader","name":"x"}`, "csr", 400},
			"no request":          {`{"csr":"AAAA","role":"reader","name":"x"}`, "csr", 400},
			"a node":              {`{"csr":"` + good + `","role":"node","name":"x"}`, "role", 400},
			"a name with a slash": {`{"csr":"` + good + `","role":"reader","name":"a/b"}`, "name", 400},
			"a long name":         {`{"csr":"` + good + `","role":"reader","name":"` + strings.Repeat("x", 300) + `"}`, "name", 400},
			"a bad tenant":        {`{"csr":"` + good + `","role":"reader","name":"x","tenant":"../x"}`, "tenant", 400},
			"an unknown tenant":   {`{"csr":"` + good + `","role":"reader","name":"x","tenant":"nobody"}`, "", 404},
			"a life without end":  {`{"csr":"` + good + `","role":"reader","name":"x","ttl":"100y"}`, "ttl", 400},
			"a negative life":     {`{"csr":"` + good + `","role":"reader","name":"x","ttl":"-1d"}`, "ttl", 400},
			"an unknown field":    {`{"csr":"` + good + `","role":"reader","name":"x","days":3}`, "days", 400},
		} {
			t.Log(name)
			b.refused("POST", "/certificates", c.body, c.code, c.field)
		}
		b.refused("DELETE", "/certificates/x", "", 404, "")
		if len(b.node.State().Cluster().GetIssued()) != len(before) {
			t.Error("a refused request left a record")
		}
	})
}
