package history

import (
	"context"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"path"
	"strings"
	"sync/atomic"
	"time"

	"github.com/minio/minio-go/v7/pkg/signer"
	"github.com/oklog/ulid/v2"

	"github.com/muster-metrics/muster/ship/layout"
)

// Latency is added to each request.
const Latency = 20 * time.Millisecond

// Proxy serves a bucket with consecutive copies of one block. MinIO has only the meta.json of a copy.
// Requests for its other files go to the original, and the proxy shifts the times in the response.
type Proxy struct {
	// Original describes the newest block.
	Original layout.Meta
	// Requests and Bytes count the requests for the files of blocks, and the bodies of their responses.
	Requests, Bytes atomic.Int64

	minio     *MinIO
	server    *httptest.Server
	transport *http.Transport
	shifts    map[string]int64    // milliseconds, by block ID
	records   map[string][]record // by file name
}

// StartProxy generates a block under dir, and serves it as the last of the given number of blocks.
func (m *MinIO) StartProxy(ctx context.Context, dir string, s Spec, blocks int) (*Proxy, error) {
	b, err := s.Write(ctx, dir)
	if err != nil {
		return nil, err
	}
	p := &Proxy{minio: m, shifts: map[string]int64{b.ULID.String(): 0}, transport: &http.Transport{MaxIdleConnsPerHost: 256, DisableCompression: true}}
	p.records, err = s.findRecords(ctx, b.Dir)
	if err != nil {
		return nil, err
	}
	p.Original, err = m.Upload(ctx, b)
	if err != nil {
		return nil, err
	}
	meta := p.Original
	for range blocks - 1 {
		meta.ULID = ulid.Make()
		meta.MaxTime = meta.MinTime
		meta.MinTime -= s.Duration.Milliseconds()
		p.shifts[meta.ULID.String()] = meta.MinTime - b.MinTime
		if err := m.uploadMeta(ctx, meta); err != nil {
			return nil, err
		}
	}
	p.server = httptest.NewServer(&httputil.ReverseProxy{
		Rewrite:   func(r *httputil.ProxyRequest) { r.Out.URL.Scheme, r.Out.URL.Host = "http", m.address },
		Transport: p,
		ErrorLog:  log.New(io.Discard, "", 0), // a Store Gateway abandons responses
	})
	return p, nil
}

// Config returns the configuration of the proxied bucket in Thanos' format.
func (p *Proxy) Config() string { return p.minio.configAt(p.server.Listener.Addr().String()) }

// Close stops the proxy.
func (p *Proxy) Close() {
	p.server.Close()
	p.transport.CloseIdleConnections()
}

// RoundTrip implements http.RoundTripper.
func (p *Proxy) RoundTrip(req *http.Request) (*http.Response, error) {
	time.Sleep(Latency)
	id, file, _ := strings.Cut(strings.TrimPrefix(req.URL.Path, "/"+bucketName+"/"), "/")
	shift, isBlock := p.shifts[id]
	if !isBlock {
		return p.transport.RoundTrip(req)
	}
	p.Requests.Add(1)
	records := p.records[file]
	if records != nil {
		req = req.Clone(req.Context())
		req.URL.Path = path.Join("/", bucketName, p.Original.ULID.String(), file)
		req = signer.SignV4(*req, user, p.minio.password, "", region)
	}
	resp, err := p.transport.RoundTrip(req)
	if err != nil || resp.StatusCode >= http.StatusMultipleChoices {
		return resp, err
	}
	body := &shiftedBody{ReadCloser: resp.Body, records: records, shift: shift, count: &p.Bytes}
	_, _ = fmt.Sscanf(resp.Header.Get("Content-Range"), "bytes %d-", &body.offset) // a whole object has no such header
	resp.Body = body
	return resp, nil
}
