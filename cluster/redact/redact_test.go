package redact

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestSecretsAreRecognizedByTheirForm(t *testing.T) {
	for text, want := range map[string]string{
		`Get "http://h/c/b?se=2099&sig=a%2Bb%3D&sp=r": refused`:        `Get "http://h/c/b?se=2099&sig=xxxxx&sp=r": refused`,
		`https://h/o?X-Amz-Security-Token=abc&X-Amz-Signature=12 fail`: `https://h/o?X-Amz-Security-Token=xxxxx&X-Amz-Signature=xxxxx fail`,
		`{"error":"http://h/?sp=r\u0026sig=abc"}`:                      `{"error":"http://h/?sp=r\u0026sig=xxxxx"}`,
		`AccountName=a;AccountKey=a2V5==;BlobEndpoint=h`:               `AccountName=a;AccountKey=xxxxx;BlobEndpoint=h`,
		`invalid proxy "http://me:p@ss@proxy:3128"`:                    `invalid proxy "http://xxxxx@proxy:3128"`,
		`you sent Authorization: Bearer ya29.abcdef to me`:             `you sent Authorization: Bearer xxxxx to me`,
		`map[X-Amz-Security-Token:[FwoGZXIv/YXdz==]]`:                  `map[X-Amz-Security-Token:[xxxxx]]`,
		`Response: {"access_token": "abc", "expires_in": "x"}`:         `Response: {"access_token": "xxxxx", "expires_in": "x"}`,
		`open MUSTERT1.id.s3cret: no such file`:                        `open MUSTERT1.id.xxxxx: no such file`,
		`open MUSTER1.ca.id.s3cret: no such file`:                      `open MUSTER1.ca.id.xxxxx: no such file`,
	} {
		require.Equal(t, want, Text(text))
	}
}

func TestOrdinaryTextsAreUnchanged(t *testing.T) {
	secrets := InConfig([]byte(`{bucket: metrics, access_key: muster, secret_key: s, password_file: /etc/pw, endpoint: "http://h:9000/a",
  authorization: {type: Bearer}, headers: {X-Scope: ""}, token_url: "http://h/token", session_token: }`))
	for _, text := range []string{
		`AccessDenied: muster/claims in metrics at http://h:9000/a/b@c?prefix=x&max-keys=1`,
		`read the token: open /etc/pw: no such file`,
		`want MUSTER1.<ca-hash>.<id>.<secret>`,
		`authorization: unsupported type Bearer; X-Scope is empty at http://h/token`,
	} {
		require.Equal(t, text, secrets.Text(text))
	}
}

func TestSecretsAreRecognizedByTheirValue(t *testing.T) {
	for config, leaks := range map[string][]string{
		"config:\n  secret_key: hunter2/x+y":                        {"hunter2/x+y", "hunter2%2Fx%2By", "hunter2..."},
		"a: &x hunter2\npassword: *x":                               {"hunter2"},
		"password: *hunter2":                                        {"hunter2"},
		"{secret_key:hunter2}":                                      {"hunter2"},
		`{"storage_account_key": "hun\"ter2"}`:                      {`hun"ter2`, `hun\"ter2`},
		"storage_connection_string: a=b;AccountKey=hunter2==;c=d":   {"hunter2=="},
		"storage_connection_string: SharedAccessSignature=sig=h%2B": {"h%2B", "h+"},
		"headers: {X-Anything: Token hunter2}":                      {"hunter2"},
		"http_headers: {X-Anything: {secrets: [hunter2]}}":          {"hunter2"},
		"endpoint: me:hunter2@host:1":                               {"hunter2"},
		"proxy_url: http://me:hun/ter2@host":                        {"hun/ter2", "hun"},
	} {
		for _, leak := range leaks {
			require.Equal(t, "got `xxxxx`", InConfig([]byte(config)).Text("got `"+leak+"`"), config)
		}
	}
	require.Equal(t, "xxxxx xxxxx", InArguments([]string{"--a=ftp://me:one@h", "--b", "me:two@h"}).Text("one two"))
	require.Equal(t, "xxxxx in text/plain", InHeader(http.Header{
		"Authorization": {"Basic bWU6aHVudGVyMg=="}, "Content-Type": {"text/plain"},
	}).Text("hunter2 in text/plain"))
}

func TestARedactedErrorKeepsItsCauses(t *testing.T) {
	cause := &url.Error{Op: "Get", URL: "http://h/?sig=hunter2", Err: io.ErrUnexpectedEOF}
	err := Error(cause)
	require.NotContains(t, fmt.Sprintf("%v %+v %s", err, err, err), "hunter2")
	require.ErrorIs(t, err, io.ErrUnexpectedEOF)
	require.True(t, errors.As(err, new(*url.Error)))
	require.Same(t, cause, Original(err))
	require.Same(t, io.EOF, Error(io.EOF))
	require.NoError(t, Error(nil))
}
