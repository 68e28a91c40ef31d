package cli

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/muster-metrics/muster/api/usertext"
	"github.com/muster-metrics/muster/cluster/network"
	"github.com/muster-metrics/muster/cluster/pki"
	"github.com/muster-metrics/muster/cmd/muster/server"
)

// client calls the admin API of one node.
type client struct {
	http  *http.Client
	base  string
	token string
	where string // socket or address, for errors
	// anyServer says that no flag names the server.
	anyServer bool
}

// newClient connects to --server, or to the socket in the data directory. A command gets the
// same client each time, because a token file such as <(pass muster) can be read only once.
func newClient(c *cli.Context) (*client, error) {
	if cl, ok := c.App.Metadata["client"].(*client); ok {
		return cl, nil
	}
	cl, err := connect(c)
	if err == nil {
		c.App.Metadata["client"] = cl
	}
	return cl, err
}

func connect(c *cli.Context) (*client, error) {
	if s := c.String("server"); s != "" {
		return remoteClient(c, s)
	}
	socket := filepath.Join(dataDir(c), server.SocketName)
	if other := findSocket(c); other != "" {
		socket = other
	}
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		return network.Dial(ctx, "unix", socket)
	}
	return &client{
		http:  &http.Client{Transport: &http.Transport{DialContext: dial, MaxIdleConnsPerHost: maxConcurrentChanges}},
		base:  "http://muster",
		where: socket, anyServer: c.String("data-dir") == "",
	}, nil
}

// remoteClient connects to the operator address of a node, with the token of --token-file.
func remoteClient(c *cli.Context, server string) (*client, error) {
	u, err := url.Parse(server)
	if err != nil || u.Scheme != "https" || u.Host == "" {
		return nil, usageError(fmt.Errorf("--server %q: want https://host:10902", server))
	}
	file := c.String("token-file")
	if file == "" {
		return nil, usageError(errors.New("--server needs --token-file with an operator token"))
	}
	text, err := usertext.ReadFile(file)
	if err != nil {
		return nil, fmt.Errorf("read the token: %w", err)
	}
	token := usertext.Token(string(text))
	conf := &tls.Config{MinVersion: tls.VersionTLS12}
	if ca := c.String("ca-file"); ca != "" {
		if conf.RootCAs, err = usertext.ReadPool(ca); err != nil {
			return nil, fmt.Errorf("read the CA certificates: %w", err)
		}
	} else if err := trustTokenCA(conf, token); err != nil {
		return nil, err
	}
	return &client{
		http:  &http.Client{Transport: &http.Transport{DialContext: network.Dial, TLSClientConfig: conf, MaxIdleConnsPerHost: maxConcurrentChanges}},
		base:  strings.TrimSuffix(server, "/"),
		token: token,
		where: server,
	}, nil
}

// trustTokenCA trusts only the CA whose hash is in the token.
func trustTokenCA(conf *tls.Config, text string) error {
	token, err := pki.ParseClusterToken(text)
	if err != nil {
		return fmt.Errorf("the token: %w", err)
	}
	conf.InsecureSkipVerify = true // VerifyConnection checks the chain against the token's CA
	conf.VerifyConnection = func(cs tls.ConnectionState) error {
		for _, cert := range cs.PeerCertificates {
			if cert.IsCA && pki.FingerprintOf(cert) == token.CA {
				_, err := pki.NewBundle(cert).Verify(cs.PeerCertificates, x509.ExtKeyUsageServerAuth, time.Now())
				return err
			}
		}
		return errors.New("the server is not of the cluster that the token belongs to, or the cluster's CA was replaced after the token was made; if the server has a certificate of another CA, name that CA with --ca-file")
	}
	return nil
}

// request is one call of the admin API.
type request struct {
	method, path string
	query        url.Values
	body         any
	stream       io.Reader // a snapshot, instead of body
	ifVersion    *int64    // If-Match
	dryRun       bool
	id           string // Muster-Request-Id; "" if the change cannot be repeated
}

func getRequest(path string) request { return request{method: http.MethodGet, path: path} }

// commandTimeout bounds a request, unless the command has a --timeout for it.
const commandTimeout = 2 * time.Minute

// sendRequest sends one request to the node that the flags name, and returns the answer.
func sendRequest(c *cli.Context, r request) ([]byte, error) {
	cl, err := newClient(c)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(c.Context, commandTimeout)
	defer cancel()
	defer cl.http.CloseIdleConnections()
	return cl.raw(ctx, r)
}

// sendAndPrint sends one request and prints the answer: as it is for -o json, and
// otherwise with print.
func sendAndPrint[T any](c *cli.Context, std stdio, r request, print func(T)) error {
	raw, err := sendRequest(c, r)
	if err != nil {
		return err
	}
	return printAnswer(c, std, raw, print)
}

func printAnswer[T any](c *cli.Context, std stdio, raw []byte, print func(T)) error {
	if wantsJSON(c) {
		return std.json(json.RawMessage(raw))
	}
	var answer T
	if err := decode(raw, &answer); err != nil {
		return err
	}
	print(answer)
	return nil
}

func decode(raw []byte, into any) error {
	if err := json.Unmarshal(raw, into); err != nil {
		return fmt.Errorf("read the answer: %w", err)
	}
	return nil
}

// fetch reads an object of the admin API.
func fetch[T any](c *cli.Context, path string) (object T, err error) {
	raw, err := sendRequest(c, getRequest(path))
	if err == nil {
		err = decode(raw, &object)
	}
	return object, err
}

// showObject prints an object as JSON, for people and programs alike.
func showObject(c *cli.Context, std stdio, path string) error {
	raw, err := sendRequest(c, getRequest(path))
	if err != nil {
		return err
	}
	return std.json(json.RawMessage(raw))
}

// do sends the request and decodes the answer into out, unless that is nil.
func (cl *client) do(ctx context.Context, r request, out any) error {
	raw, err := cl.raw(ctx, r)
	if err != nil || out == nil {
		return err
	}
	return decode(raw, out)
}

// raw sends the request and returns the body of a 2xx answer. A change with
// an id is retried until its outcome is known.
func (cl *client) raw(ctx context.Context, r request) ([]byte, error) {
	if r.id != "" && !r.dryRun && r.stream == nil {
		return cl.retry(ctx, r)
	}
	var body bytes.Buffer
	err := cl.copy(ctx, r, &body)
	return body.Bytes(), err
}

// maxAnswerBytes bounds the body of an answer.
const maxAnswerBytes = 1 << 30

// copy sends the request and copies the body of a 2xx answer to w. Any other answer is
// returned as an error.
func (cl *client) copy(ctx context.Context, r request, w io.Writer) error {
	req, err := cl.build(ctx, r)
	if err != nil {
		return err
	}
	var sent atomic.Bool
	req = req.WithContext(httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{WroteHeaders: func() { sent.Store(true) }}))
	resp, err := cl.http.Do(req)
	if err != nil {
		f := cl.unreachable(err)
		f.sent = sent.Load()
		return f
	}
	defer resp.Body.Close()
	in := io.LimitReader(resp.Body, maxAnswerBytes)
	if resp.StatusCode/100 != 2 {
		body, err := io.ReadAll(in)
		if err != nil {
			return fmt.Errorf("read the answer of %s: %w", cl.where, err)
		}
		return refusal(resp.StatusCode, body)
	}
	if _, err := io.Copy(w, in); err != nil {
		return fmt.Errorf("read the answer of %s: %w", cl.where, err)
	}
	return nil
}

func (cl *client) build(ctx context.Context, r request) (*http.Request, error) {
	body := r.stream
	if r.body != nil {
		b, err := json.Marshal(r.body)
		if err != nil {
			return nil, err
		}
		body = bytes.NewReader(b)
	}
	q := r.query
	if r.dryRun {
		if q == nil {
			q = url.Values{}
		}
		q.Set("dry_run", "true")
	}
	u := cl.base + r.path
	if len(q) > 0 {
		u += "?" + q.Encode()
	}
	req, err := http.NewRequestWithContext(ctx, r.method, u, body)
	if err != nil {
		return nil, err
	}
	switch {
	case r.stream != nil:
		req.Header.Set("Content-Type", "application/vnd.muster.snapshot")
	case r.body != nil:
		req.Header.Set("Content-Type", "application/json")
	}
	if cl.token != "" {
		req.Header.Set("Authorization", "Bearer "+cl.token)
	}
	if r.id != "" {
		req.Header.Set("Muster-Request-Id", r.id)
	}
	if r.ifVersion != nil {
		req.Header.Set("If-Match", strconv.Quote(strconv.FormatInt(*r.ifVersion, 10)))
	}
	return req, nil
}

// unreachable is the error for a request without an answer.
func (cl *client) unreachable(err error) *failure {
	f := &failure{Code: exitFailed, cause: err, Text: fmt.Sprintf("no server answers at %s: %v", cl.where, rootCause(err))}
	switch {
	case errors.Is(err, context.Canceled):
		f.Text = "interrupted; the server may still carry out the request"
	case errors.Is(err, context.DeadlineExceeded):
		f.Text = fmt.Sprintf("%s has not answered in time; it may still carry out the request", cl.where)
		f.Next = "see `muster cluster status`"
	case errors.Is(err, fs.ErrPermission):
		f.Code, f.Next = exitDenied, "run the command as the user of the server, or use --server with a token"
	case cl.token != "":
		f.Next = "check that the node runs and that this is its --http.address"
	default:
		f.Next = "start it with `muster server`, or name its data directory with --data-dir"
		if isService(filepath.Dir(cl.where)) {
			f.Next = "start it with `systemctl start muster`; `journalctl -u muster` shows why it has stopped"
		}
		if running := runningServers(); cl.anyServer && len(running) > 0 {
			f.Next = "name one of the servers that run on this machine: --data-dir " + strings.Join(running, ", or --data-dir ")
		}
	}
	return f
}

// rootCause removes the URL that net/http puts before an error.
func rootCause(err error) error {
	var u *url.Error
	if errors.As(err, &u) {
		return u.Err
	}
	return err
}

// refusal is the error for an answer that is not 2xx.
func refusal(status int, body []byte) error {
	f := &failure{Code: exitFailed, status: status}
	if err := json.Unmarshal(body, f); err != nil || f.Text == "" {
		f.Text = strings.TrimSpace(string(body))
	}
	if f.Text == "" {
		f.Text = http.StatusText(status)
	}
	if f.Field != "" && status == http.StatusBadRequest {
		f.Text = fmt.Sprintf("%s (field %s)", f.Text, f.Field)
	}
	switch status {
	case http.StatusBadRequest:
		f.Code = exitUsage
	case http.StatusConflict, http.StatusPreconditionFailed:
		f.Code = exitConflict
	case http.StatusUnauthorized, http.StatusForbidden:
		f.Code = exitDenied
	case http.StatusServiceUnavailable:
		if f.Voters != nil {
			f.Code = exitNoLeader
		}
	}
	return f
}
