package bucket

import (
	"context"
	"crypto/md5"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"hash/crc64"
	"io"
	"mime"
	"mime/multipart"
	"net/http"
	"net/http/httptest"
	"os"
	"path"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"

	"github.com/muster-metrics/muster/scripts/testkit"
)

// anyStore is a fake object store that implements just enough of every provider's protocol to store
// an object.
type anyStore struct {
	*httptest.Server
	mu       sync.Mutex
	objects  map[string]string // object content by the last element of the object name
	away     bool
	failures int             // number of upcoming uploads that fail
	hangs    context.Context // if set, requests hang until this context ends
}

func newAnyStore(t *testing.T) *anyStore {
	t.Helper()
	s := &anyStore{objects: map[string]string{}}
	s.Server = httptest.NewServer(s)
	t.Cleanup(s.Close)
	return s
}

func (s *anyStore) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if hangs := s.hangs; hangs != nil {
		s.mu.Unlock()
		<-hangs.Done()
		s.mu.Lock()
	}
	name := path.Base(r.URL.Path)
	if r.URL.Query().Get("name") != "" { // GCS passes the object name as a query parameter
		name = path.Base(r.URL.Query().Get("name"))
	}
	w.Header().Set("Last-Modified", time.Now().UTC().Format(http.TimeFormat))
	w.Header().Set("ETag", `"1"`)
	switch {
	case s.failures > 0 && r.Method == http.MethodPut:
		s.failures--
		http.Error(w, "busy", http.StatusServiceUnavailable)
	case s.away:
		http.Error(w, "away", http.StatusServiceUnavailable)
	case strings.HasSuffix(r.URL.Path, "/auth"): // Swift authentication
		w.Header().Set("X-Storage-Url", s.URL+"/v1/account")
		w.Header().Set("X-Auth-Token", "token")
	case strings.HasSuffix(r.URL.Path, "/token"): // GCS token request
		w.Header().Set("Content-Type", "application/json")
		fmt.Fprint(w, `{"access_token":"token","token_type":"Bearer","expires_in":3600}`)
	case r.Method == http.MethodPut || r.Method == http.MethodPost:
		s.objects[name] = content(r)
		w.Header().Set("ETag", fmt.Sprintf("%x", md5.Sum([]byte(s.objects[name]))))
		sum := crc64.Checksum([]byte(s.objects[name]), crc64.MakeTable(crc64.ECMA))
		for _, header := range []string{"x-cos-hash-crc64ecma", "x-oss-hash-crc64ecma"} {
			w.Header().Set(header, fmt.Sprint(sum))
		}
		if r.Method == http.MethodPost {
			s.describe(w, name)
			return
		}
		if r.Header.Get("x-ms-version") != "" || r.Header.Get("X-Auth-Token") != "" {
			w.WriteHeader(http.StatusCreated)
		}
	case strings.HasSuffix(r.URL.Path, "/account/b"): // Swift or Azure container request
		w.Header().Set("X-Container-Bytes-Used", "0")
		w.Header().Set("X-Container-Object-Count", "0")
	case s.objects[name] == "":
		w.Header().Set("x-ms-error-code", "BlobNotFound")
		w.WriteHeader(http.StatusNotFound)
	case r.Method == http.MethodDelete:
		delete(s.objects, name)
		w.WriteHeader(map[bool]int{true: http.StatusAccepted, false: http.StatusNoContent}[r.Header.Get("x-ms-version") != ""])
	case strings.Contains(r.URL.Path, "/storage/v1/b/") && r.URL.Query().Get("alt") != "media":
		s.describe(w, name)
	default:
		w.Header().Set("ETag", fmt.Sprintf("%x", md5.Sum([]byte(s.objects[name]))))
		http.ServeContent(w, r, name, time.Now(), strings.NewReader(s.objects[name]))
	}
}

// describe responds with GCS object metadata.
func (s *anyStore) describe(w http.ResponseWriter, name string) {
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(map[string]string{"name": name, "bucket": "b", "size": fmt.Sprint(len(s.objects[name])), "updated": "2026-12-01T00:00:00Z"})
}

// content returns the body of an upload. GCS sends it as the second part, after the object
// metadata.
func content(r *http.Request) string {
	kind, params, _ := mime.ParseMediaType(r.Header.Get("Content-Type"))
	body := io.Reader(r.Body)
	if kind == "multipart/related" {
		parts := multipart.NewReader(r.Body, params["boundary"])
		_, _ = parts.NextPart()
		body, _ = parts.NextPart()
	}
	all, _ := io.ReadAll(body)
	return string(all)
}

// serviceAccount returns a Google service account key whose token endpoint is the fake store.
func serviceAccount(t *testing.T, store string) string {
	t.Helper()
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	require.NoError(t, err)
	text, err := json.Marshal(map[string]string{
		"type": "service_account", "client_email": "a@b", "token_uri": store + "/token",
		"private_key": string(pem.EncodeToMemory(&pem.Block{Type: "RSA PRIVATE KEY", Bytes: x509.MarshalPKCS1PrivateKey(key)})),
	})
	require.NoError(t, err)
	return string(text)
}

// eachProvider calls f with a bucket of each type, opened from a Thanos configuration. OCI is
// skipped because its endpoint is not configurable, and S3 is tested elsewhere.
func (s *anyStore) eachProvider(t *testing.T, f func(t *testing.T, kind objstore.ObjProvider, b *Timed)) {
	t.Helper()
	t.Setenv("STORAGE_EMULATOR_HOST", s.URL)
	host := strings.TrimPrefix(s.URL, "http://")
	t.Setenv("GCE_METADATA_HOST", host) // never contact a real metadata service
	for kind, config := range map[objstore.ObjProvider]string{
		objstore.GCS:       "{bucket: b, service_account: '" + serviceAccount(t, s.URL) + "'}",
		objstore.AZURE:     "{container: b, storage_account: a, storage_connection_string: 'AccountName=a;AccountKey=" + base64.StdEncoding.EncodeToString([]byte("key")) + ";BlobEndpoint=" + s.URL + "/account'}",
		objstore.SWIFT:     "{auth_version: 1, auth_url: '" + s.URL + "/auth', username: u, password: p, container_name: b}",
		objstore.COS:       "{bucket: b, app_id: a, region: r, endpoint: '" + s.URL + "', secret_key: k, secret_id: i}",
		objstore.ALIYUNOSS: "{bucket: bbb, endpoint: '" + s.URL + "', access_key_id: k, access_key_secret: s}",
		objstore.OBS:       "{bucket: b, endpoint: '" + s.URL + "', access_key: k, secret_key: s}",
		objstore.BOS:       "{bucket: bbb, endpoint: '" + s.URL + "', access_key: k, secret_key: s}",
	} {
		t.Run(string(kind), func(t *testing.T) {
			if _, known := providerOf(string(kind)); !known && kind == objstore.GCS {
				t.Skip("runs in make test-all, with the build tag gcs")
			}
			opened, err := Open(fmt.Appendf(nil, "type: %s\nconfig: %s\nprefix: p", kind, config), nil, nil)
			require.NoError(t, err)
			defer opened.Close()
			b := timed(opened)
			require.NoError(t, WriteAndRead(t.Context(), b, "probe", "test"))
			f(t, kind, b)
		})
	}
}

func TestEveryProviderStoresObjects(t *testing.T) {
	testkit.Long(t)
	newAnyStore(t).eachProvider(t, func(t *testing.T, kind objstore.ObjProvider, b *Timed) {
		require.NoError(t, b.Upload(t.Context(), "x/meta.json", strings.NewReader("hello")))
		data, err := Read(t.Context(), b, "x/meta.json")
		require.NoError(t, err)
		if string(data) != "hello" || b.Provider() != kind {
			t.Errorf("object %q of %s", data, b.Provider())
		}
		if _, err = b.Get(t.Context(), "x/absent"); !b.IsObjNotFoundErr(err) {
			t.Errorf("an absent object: %v", err)
		}
		require.NoError(t, b.Delete(t.Context(), "x/meta.json"))
	})
}

// Without timeouts, a hung object store would block uploads and shutdown.
func TestCallsOfEveryProviderEndWithTheirTime(t *testing.T) {
	testkit.Long(t)
	s := newAnyStore(t)
	s.eachProvider(t, func(t *testing.T, kind objstore.ObjProvider, b *Timed) {
		hangs, end := context.WithTimeout(t.Context(), 10*time.Second)
		defer end()
		set := func(hangs context.Context) {
			s.mu.Lock()
			defer s.mu.Unlock()
			s.hangs = hangs
		}
		set(hangs)
		defer set(nil)
		b.Limit = 10 * time.Millisecond
		upload := func(ctx context.Context) error { return b.Upload(ctx, "x", strings.NewReader("x")) }
		if err := upload(t.Context()); !errors.Is(err, ErrTimeout) || hangs.Err() != nil {
			t.Fatalf("an upload waits for an answer: %v", err)
		}
		if kind == objstore.BOS {
			return // this provider's client has a data race between concurrent calls
		}
		for name, call := range map[string]func(context.Context) error{
			"exists": func(ctx context.Context) error { _, err := b.Exists(ctx, "x"); return err },
			"look":   func(ctx context.Context) error { _, err := b.Attributes(ctx, "x"); return err },
			"get":    func(ctx context.Context) error { _, err := b.Get(ctx, "x"); return err },
			"list":   func(ctx context.Context) error { return b.Iter(ctx, "", func(string) error { return nil }) },
			"part":   func(ctx context.Context) error { _, err := b.GetRange(ctx, "x", 0, 1); return err },
			"delete": func(ctx context.Context) error { return b.Delete(ctx, "x") },
		} {
			if err := call(t.Context()); !errors.Is(err, ErrTimeout) || hangs.Err() != nil {
				t.Fatalf("%s waits for an answer: %v", name, err)
			}
		}
	})
}

// A bucket must open while the object store is down, even if its provider connects immediately.
func TestANodeStartsWithoutItsBucket(t *testing.T) {
	s := newAnyStore(t)
	s.away = true
	conf := "type: SWIFT\nconfig: {auth_version: 1, retries: 1, auth_url: '" + s.URL + "/auth', username: u, password: p, container_name: b}"
	opened, err := Open([]byte(conf), nil, nil)
	require.NoError(t, err)
	defer opened.Close()
	b := timed(opened)
	if err := WriteAndRead(t.Context(), b, "probe", "test"); err == nil || b.Name() != "b" {
		t.Errorf("probe of %s: %v", b.Name(), err)
	}
	s.mu.Lock()
	s.away = false
	s.mu.Unlock()
	require.NoError(t, WriteAndRead(t.Context(), b, "probe", "test"))
	if _, err := Open([]byte("type: OCI\nconfig: {bukket: b}"), nil, nil); err == nil || !strings.Contains(err.Error(), "bukket") {
		t.Errorf("a misspelt field: %v", err)
	}
}

// The Tencent COS client retries a failed upload only if the body is seekable, so muster's wrapper
// must support Seek.
func TestAnUploadToCOSIsRepeatedAtOnce(t *testing.T) {
	s := newAnyStore(t)
	path := filepath.Join(t.TempDir(), "index")
	require.NoError(t, os.WriteFile(path, []byte("hello"), 0o600))
	s.eachProvider(t, func(t *testing.T, kind objstore.ObjProvider, b *Timed) {
		if kind != objstore.COS {
			return
		}
		s.mu.Lock()
		s.failures = 1
		s.mu.Unlock()
		file, err := os.Open(path)
		require.NoError(t, err)
		defer file.Close()
		require.NoError(t, b.Upload(t.Context(), "x/index", file))
		if data, err := Read(t.Context(), b, "x/index"); err != nil || string(data) != "hello" {
			t.Errorf("object %q, %v", data, err)
		}
	})
}

func timed(b objstore.Bucket) *Timed { return NewTimed(b, func(context.Context, error) {}) }
