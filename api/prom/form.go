package prom

import (
	"cmp"
	"errors"
	"io"
	"net/http"
	"net/url"
	"strings"

	"github.com/muster-metrics/muster/tsdb/budget"
)

// maxForm is the maximum size of a POST body. Even a long query is only a few kilobytes.
const maxForm = 4 << 20

// readForm parses a request's parameters into r.Form and charges their memory to account, which may
// be nil. A malformed form is an error, because the unparsed part might have restricted the result.
func readForm(w http.ResponseWriter, r *http.Request, account *budget.Account) error {
	if r.Form != nil {
		return nil
	}
	body := &chargedBody{ReadCloser: http.MaxBytesReader(w, r.Body, maxForm), account: account}
	if err := body.charge(len(r.URL.RawQuery)); err != nil {
		return err
	}
	r.Body = body
	if e, _ := endpointOf(r.URL.Path); e.decode != nil {
		r.PostForm = url.Values{} // keep ParseForm from reading the body, which curl labels as a form by default
	}
	if err := r.ParseForm(); err != nil {
		return badParam("form", err)
	}
	// The memory limit is larger than the maximum body size, so no temporary file is written.
	if err := r.ParseMultipartForm(2 * maxForm); err != nil && !errors.Is(err, http.ErrNotMultipart) { //nolint:gosec // MaxBytesReader bounds the body
		return badParam("form", err)
	}
	if r.MultipartForm != nil && len(r.MultipartForm.File) > 0 {
		return apiError{http.StatusUnsupportedMediaType, "bad_data", errors.New("the body contains files: send the parameters as fields")}
	}
	for param, values := range r.Form {
		if err := refuseUnapplied(r.URL.Path, param, cmp.Or(values...)); err != nil {
			return err
		}
	}
	return nil
}

// chargedBody charges a memory account for a request body as it is read.
type chargedBody struct {
	io.ReadCloser
	account *budget.Account
	read    int
}

func (b *chargedBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	return n, cmp.Or(b.charge(n), err)
}

func (b *chargedBody) charge(n int) error {
	const free, copies = 16 << 10, 3 // the first 16 KiB of a form need less memory than the connection, and are not charged to the query
	if b.read += n; b.read <= free {
		return nil
	}
	return b.account.Charge(copies * int64(n))
}

// scopeOf determines from the `tenant` parameter which tenants an operator is querying. An empty
// value is an error, because it may come from an unset variable in a script, and would otherwise
// query all tenants.
func scopeOf(w http.ResponseWriter, r *http.Request) (scope, error) {
	if err := readForm(w, r, nil); err != nil {
		return scope{}, err
	}
	switch named := r.Form["tenant"]; {
	case len(named) == 0:
		return scope{all: true}, nil
	case len(named) > 1:
		return scope{}, badParam("tenant", errors.New("given more than once: specify one tenant, or omit the parameter to query all tenants"))
	case named[0] == "":
		return scope{}, badParam("tenant", errors.New("empty value: omit the parameter to query all tenants"))
	case strings.Contains(named[0], "|"):
		return scope{}, badParam("tenant", errors.New("it names several tenants: omit the parameter, and select them with a matcher on the tenant label"))
	default:
		return scope{tenant: named[0]}, nil
	}
}
