package prom

import (
	"cmp"
	"errors"
	"io"
	"net/http"

	"github.com/muster-metrics/muster/api/budget"
)

// maxForm bounds the body of a POST. A long query has some kilobytes.
const maxForm = 4 << 20

// readForm parses the parameters of a request into r.Form, and charges them to an account, which may be
// nil. A form that cannot be parsed is an error: what is missing in it may be what restricts the answer.
func readForm(w http.ResponseWriter, r *http.Request, account *budget.Account) error {
	if r.Form != nil {
		return nil
	}
	body := &chargedBody{ReadCloser: http.MaxBytesReader(w, r.Body, maxForm), account: account}
	if err := body.charge(len(r.URL.RawQuery)); err != nil {
		return err
	}
	r.Body = body
	if err := r.ParseForm(); err != nil {
		return badParam("form", err)
	}
	// No file is written to disk, because the whole body fits into the memory that is allowed here.
	if err := r.ParseMultipartForm(2 * maxForm); err != nil && !errors.Is(err, http.ErrNotMultipart) { //nolint:gosec // MaxBytesReader bounds the body
		return badParam("form", err)
	}
	if r.MultipartForm != nil && len(r.MultipartForm.File) > 0 {
		return apiError{http.StatusUnsupportedMediaType, "bad_data", errors.New("the body contains files: send the parameters as fields")}
	}
	return nil
}

// chargedBody charges a form while it arrives.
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
	const free, copies = 16 << 10, 3 // a small form takes less than its connection
	if b.read += n; b.read <= free {
		return nil
	}
	return b.account.Charge(copies * int64(n))
}

// scopeOf reads whose series the operator asks for. An empty `tenant` is an error: it may come
// from a script whose variable is not set, and would be answered for all tenants.
func scopeOf(w http.ResponseWriter, r *http.Request) (scope, error) {
	if err := readForm(w, r, nil); err != nil {
		return scope{}, err
	}
	switch named := r.Form["tenant"]; {
	case len(named) == 0:
		return scope{all: true}, nil
	case len(named) > 1:
		return scope{}, badParam("tenant", errors.New("it is there more than once: want one tenant, or none for all"))
	case named[0] == "":
		return scope{}, badParam("tenant", errors.New("it is empty: leave it out for all tenants"))
	default:
		return scope{tenant: named[0]}, nil
	}
}
