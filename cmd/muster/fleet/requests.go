package fleet

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/golang/snappy"
	"github.com/prometheus/prometheus/prompb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/muster-metrics/muster/proto/storepb"
)

// Answer is an HTTP response with its body.
type Answer struct {
	Status int
	Header http.Header
	Body   []byte
}

// Ask sends an HTTP request and reads the whole response. Any status code counts as success.
func Ask(ctx context.Context, client *http.Client, method, url string, header map[string]string, body []byte) (Answer, error) {
	req, err := http.NewRequestWithContext(ctx, method, url, bytes.NewReader(body))
	if err != nil {
		return Answer{}, err
	}
	for name, value := range header {
		req.Header.Set(name, value)
	}
	resp, err := client.Do(req)
	if err != nil {
		return Answer{}, err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	return Answer{resp.StatusCode, resp.Header, text}, err
}

// mustAsk is like Ask, but returns an error unless the status is 200.
func mustAsk(ctx context.Context, client *http.Client, method, url string, header map[string]string, body []byte) (Answer, error) {
	a, err := Ask(ctx, client, method, url, header, body)
	if err == nil && a.Status != http.StatusOK {
		err = fmt.Errorf("%d %s", a.Status, bytes.TrimSpace(a.Body[:min(len(a.Body), 1000)]))
	}
	return a, err
}

// Get returns the body of a path on the node's HTTP port, such as /-/ready.
func (n *Node) Get(ctx context.Context, path string) ([]byte, error) {
	a, err := mustAsk(ctx, http.DefaultClient, http.MethodGet, "http://"+n.HTTP+path, nil, nil)
	return a.Body, err
}

// Metrics scrapes the node and calls the given function for every series, with a name such as
// `name{reason="stale"}`.
func (n *Node) Metrics(ctx context.Context, each func(name string, value float64)) error {
	page, err := n.Get(ctx, "/metrics")
	if err != nil {
		return fmt.Errorf("scrape %s: %w", n.Name, err)
	}
	for line := range strings.SplitSeq(string(page), "\n") {
		// Split at the last space, because label values may contain spaces.
		at := strings.LastIndexByte(line, ' ')
		if at < 0 || line[0] == '#' {
			continue
		}
		if v, err := strconv.ParseFloat(line[at+1:], 64); err == nil {
			each(line[:at], v)
		}
	}
	return nil
}

// Samples returns a compressed remote write 1.0 request with one sample for each of n series of a
// metric. The series differ in the label `series`.
func Samples(metric string, n int, series func(i int) string, value float64, at time.Time) ([]byte, error) {
	var req prompb.WriteRequest
	for i := range n {
		req.Timeseries = append(req.Timeseries, prompb.TimeSeries{
			Labels:  []prompb.Label{{Name: "__name__", Value: metric}, {Name: "series", Value: series(i)}},
			Samples: []prompb.Sample{{Value: value, Timestamp: at.UnixMilli()}},
		})
	}
	raw, err := req.Marshal()
	return snappy.Encode(nil, raw), err
}

// WriteURL returns the node's remote write URL.
func (n *Node) WriteURL() string { return "http://" + n.Write + "/api/v1/receive" }

// Post sends a compressed remote write 1.0 request to the node, as the function Post does.
func (n *Node) Post(ctx context.Context, client *http.Client, tenant string, body []byte, attempt int) (status int, text string) {
	return Post(ctx, client, n.WriteURL(), tenant, body, attempt)
}

// Post sends a compressed remote write 1.0 request, and returns the response's status and body. The
// tenant may be empty, and the attempt argument is the number of earlier attempts. After a
// transport error it returns status 0 and the error text.
func Post(ctx context.Context, client *http.Client, url, tenant string, body []byte, attempt int) (status int, text string) {
	header := map[string]string{
		"Content-Encoding": "snappy", "Content-Type": "application/x-protobuf", "X-Prometheus-Remote-Write-Version": "0.1.0",
	}
	if tenant != "" {
		header["THANOS-TENANT"] = tenant
	}
	if attempt > 0 {
		header["Retry-Attempt"] = strconv.Itoa(attempt)
	}
	a, err := Ask(ctx, client, http.MethodPost, url, header, body)
	if err != nil {
		return 0, err.Error()
	}
	return a.Status, string(bytes.TrimSpace(a.Body[:min(len(a.Body), 4096)]))
}

// QueryURL returns the URL of an instant query on the node's write port.
func (n *Node) QueryURL(expr string, at time.Time) string {
	form := url.Values{"query": {expr}, "time": {strconv.FormatFloat(float64(at.UnixMilli())/1000, 'f', 3, 64)}}
	return "http://" + n.Write + "/api/v1/query?" + form.Encode()
}

// Result is one series of a query result. Values is keyed by Unix milliseconds.
type Result struct {
	Metric map[string]string
	Values map[int64]float64
}

// Results decodes the JSON response of an instant or range query.
func Results(answer []byte) (all []Result, err error) {
	var a struct {
		Data struct {
			Result []struct {
				Metric map[string]string
				Value  [2]any   // set for an instant vector
				Values [][2]any // set for a range vector
			}
		}
	}
	err = json.Unmarshal(answer, &a)
	for _, r := range a.Data.Result {
		values := map[int64]float64{}
		for _, v := range append(r.Values, r.Value) {
			if at, ok := v[0].(float64); ok {
				value, bad := strconv.ParseFloat(fmt.Sprint(v[1]), 64)
				err = errors.Join(err, bad)
				values[int64(math.Round(at*1000))] = value
			}
		}
		all = append(all, Result{r.Metric, values})
	}
	return all, err
}

// SumOf returns the sum of all values in a JSON query response, or 0 if the result is empty.
func SumOf(answer []byte) (sum int64, err error) {
	all, err := Results(answer)
	for _, r := range all {
		for _, v := range r.Values {
			sum += int64(v)
		}
	}
	return sum, err
}

// Sum runs an instant query for a tenant and returns the sum of the values. An incomplete result is
// an error.
func (n *Node) Sum(ctx context.Context, tenant, expr string, at time.Time) (sum int64, err error) {
	a, err := mustAsk(ctx, http.DefaultClient, http.MethodGet, n.QueryURL(expr, at), map[string]string{"THANOS-TENANT": tenant}, nil)
	if err == nil {
		sum, err = SumOf(a.Body)
	}
	if err != nil {
		return 0, fmt.Errorf("query %s for %s: %w", n.Name, expr, err)
	}
	return sum, nil
}

// Series sends a Series request to the node's StoreAPI and calls the given function for every
// series. The StoreAPI must have TLS disabled.
func (n *Node) Series(ctx context.Context, req *storepb.SeriesRequest, each func(*storepb.Series) error) error {
	conn, err := grpc.NewClient(n.GRPC, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return err
	}
	defer conn.Close()
	stream, err := storepb.NewStoreClient(conn).Series(ctx, req, grpc.MaxCallRecvMsgSize(64<<20))
	if err != nil {
		return err
	}
	for {
		resp, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		for _, s := range append(resp.GetBatch().GetSeries(), resp.GetSeries()) {
			if err := each(s); err != nil {
				return err
			}
		}
	}
}
