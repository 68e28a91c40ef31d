package bucket

import (
	"bytes"
	"encoding/xml"
	"io"
	"net/http"
	"regexp"
	"strings"
)

// s3Reasons adds detail to the MinIO client's errors, which omit S3 error codes and non-S3
// responses such as proxy or quota errors. It puts the reason into a response header that the
// client uses as its error message.
type s3Reasons struct{ http.RoundTripper }

func withS3Reasons(next http.RoundTripper) http.RoundTripper { return s3Reasons{next} }

const reasonHeader = "x-minio-error-desc"

// RoundTrip implements http.RoundTripper.
func (s s3Reasons) RoundTrip(req *http.Request) (*http.Response, error) {
	resp, err := s.RoundTripper.RoundTrip(req)
	if err != nil || resp.StatusCode < http.StatusBadRequest || resp.StatusCode == http.StatusNotFound || resp.Header.Get(reasonHeader) != "" {
		return resp, err
	}
	const most = 16 << 10
	begin, _ := io.ReadAll(io.LimitReader(resp.Body, most)) // a read error recurs when the MinIO client reads the rest of the body
	resp.Body = struct {
		io.Reader
		io.Closer
	}{io.MultiReader(bytes.NewReader(begin), resp.Body), resp.Body}
	if reason := reasonOf(begin); reason != "" {
		resp.Header.Set(reasonHeader, reason)
	}
	return resp, nil
}

var tags = regexp.MustCompile(`(?s)<(style|script|title).*?</(style|script|title)>|<[^>]*>`)

// reasonOf extracts the message from an S3 error response body. It returns "" if the MinIO client's
// default message is more informative.
func reasonOf(body []byte) string {
	var e struct{ Code, Message string }
	if xml.Unmarshal(body, &e) == nil && e.Code != "" {
		if e.Message == "" {
			return ""
		}
		return e.Message + " (" + e.Code + ")"
	}
	const most = 300
	text := strings.Join(strings.Fields(tags.ReplaceAllString(string(body), " ")), " ")
	return strings.ToValidUTF8(text[:min(len(text), most)], "")
}
