package e2e

import (
	"bytes"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"os"
	"os/user"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/golang/snappy"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/api/tlsconfig"
	"github.com/muster-metrics/muster/cluster/network"
	"github.com/muster-metrics/muster/cluster/pki"
	"github.com/muster-metrics/muster/cmd/muster/server"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// TestTheCAIsReplacedUnderWrites rotates the CA while every node receives writes and queries. No
// write is refused, no query result is incomplete, and all acknowledged samples are returned.
// Tokens that pin the old CA work until that CA is dropped.
func TestTheCAIsReplacedUnderWrites(t *testing.T) {
	t.Parallel()
	onCluster(t, func(t *testing.T, b *bed) {
		last := len(b.nodes) - 1
		old := b.cli(0, "token", "create", "--role", "admin")
		b.cli(0, "tenant", "create", "a") // create the tenant first, because querying a tenant that does not exist is an error
		stop := b.writing(t)
		reading := b.reading(t)
		defer stop()
		defer reading()
		ask := func(token string, i int) (msg string, code int) {
			file := filepath.Join(t.TempDir(), "token")
			require.NoError(t, os.WriteFile(file, []byte(token), 0o600))
			testkit.Eventually(b.t, "there is a leader to ask", func() error {
				if _, msg, code = b.try(0, "--server", "https://"+b.nodes[i].cfg.HTTP, "--token-file", file, "tenant", "list", "-o", "json"); code == exitNoLeader {
					return errors.New(msg)
				}
				return nil
			})
			return msg, code
		}

		b.cli(1, "cert", "rotate-ca")
		for i := range b.nodes {
			msg, code := ask(old, i)
			require.Zero(t, code, msg)
		}
		fresh := b.cli(last, "token", "create", "--role", "admin")
		for i := range b.nodes {
			msg, code := ask(fresh, i)
			require.Zero(t, code, msg)
		}
		b.cli(last, "cert", "rotate-ca", "--finish")
		testkit.Eventually(b.t, "the old CA counts nowhere", func() error {
			for i := range b.nodes {
				if msg, code := ask(old, i); code == 0 || !strings.Contains(msg, "does not belong to the token's cluster") {
					return fmt.Errorf("n%d: exit %d %s", i+1, code, msg)
				}
				if msg, code := ask(fresh, i); code != 0 {
					return fmt.Errorf("n%d: exit %d %s", i+1, code, msg)
				}
			}
			return nil
		})
		require.Positive(t, reading(), "nothing was read meanwhile")
		for i, acknowledged := range stop() {
			require.Positive(t, acknowledged, "nothing was written through n%d meanwhile", i+1)
			for k := range b.nodes {
				got := b.query(k, "-t", "a", fmt.Sprintf("sum(count_over_time(through_n%d[1h]))", i+1))
				require.Equal(t, map[string]float64{"{}": float64(20 * acknowledged)}, got, "acknowledged through n%d, read through n%d", i+1, k+1)
			}
		}

		// A restarted node uses the certificate that it received during the rotation.
		b.stop(last)
		b.start(last)
		b.settle()
		b.noPrivateKeys()
	})
}

// writing sends sequential writes through every node until the returned function is
// called, which returns the number of acknowledged writes per node. Any response other than 2xx
// fails the test.
func (b *bed) writing(t *testing.T) (stop func() []int) {
	done := make(chan struct{})
	var wg sync.WaitGroup
	acknowledged := make([]int, len(b.nodes))
	for i := range b.nodes {
		wg.Go(func() {
			for at := time.Now().UnixMilli(); ; at = max(at+1, time.Now().UnixMilli()) {
				select {
				case <-done:
					return
				default:
				}
				raw := snappy.Encode(nil, body(batch(fmt.Sprintf("through_n%d", i+1), 20, at)...))
				status, text := b.post(i, "a", raw)
				if status/100 != 2 {
					t.Errorf("a write through n%d: %d %s", i+1, status, text)
					return
				}
				acknowledged[i]++
				<-time.After(writerPause)
			}
		})
	}
	return sync.OnceValue(func() []int {
		close(done)
		wg.Wait()
		return acknowledged
	})
}

// readerPause is the delay after each query. A query costs about 50 ms of CPU time under the race
// detector.
const readerPause = 500 * time.Millisecond

// reading queries every node until the returned function is called, which returns the
// number of complete results. An incomplete result fails the test, unless the cluster briefly has
// no leader because the machine is busy.
func (b *bed) reading(t *testing.T) (stop func() int) {
	done := make(chan struct{})
	var wg sync.WaitGroup
	var complete atomic.Int64
	for i := range b.nodes {
		wg.Go(func() {
			for {
				select {
				case <-done:
					return
				default:
				}
				_, err := b.ask(i, "-t", "a", fmt.Sprintf("count(through_n%d)", i+1))
				switch {
				case err == nil:
					complete.Add(1)
				case !strings.Contains(err.Error(), "no leader has confirmed"):
					t.Errorf("a query through n%d: %v", i+1, err)
					return
				}
				<-time.After(readerPause)
			}
		})
	}
	return sync.OnceValue(func() int {
		close(done)
		wg.Wait()
		return int(complete.Load())
	})
}

// noPrivateKeys checks that the private keys in pki/ appear in no other file of any data directory.
func (b *bed) noPrivateKeys() {
	b.t.Helper()
	var keys [][]byte
	for _, r := range b.nodes {
		files, err := filepath.Glob(filepath.Join(r.cfg.DataDir, "pki", "*.key"))
		require.NoError(b.t, err)
		require.NotEmpty(b.t, files)
		for _, file := range files {
			text, err := os.ReadFile(file)
			require.NoError(b.t, err)
			keys = append(keys, bytes.TrimSpace(bytes.Split(text, []byte("\n"))[1]))
		}
	}
	for _, r := range b.nodes {
		require.NoError(b.t, filepath.WalkDir(r.cfg.DataDir, func(path string, d os.DirEntry, err error) error {
			if errors.Is(err, fs.ErrNotExist) { // the running node may have deleted the file
				return nil
			}
			if err != nil || !d.Type().IsRegular() || strings.Contains(path, "/pki/") {
				return err
			}
			text, err := os.ReadFile(path)
			if errors.Is(err, fs.ErrNotExist) {
				return nil
			}
			for _, key := range keys {
				if bytes.Contains(text, key) {
					b.t.Errorf("%s holds a private key", path)
				}
			}
			return err
		}))
	}
}

// TestATokenEndsOnAllNodesAtOnce checks that a revoked token is refused by every node that the
// revocation's response lists as having applied it.
func TestATokenEndsOnAllNodesAtOnce(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := slottedBed(t, 3, 3, fewSlots)
		text := strings.TrimSpace(b.cli(0, "token", "create", "--role", "viewer"))
		token, err := pki.ParseToken(text)
		require.NoError(t, err)
		client := &http.Client{Transport: &http.Transport{DialContext: network.Dial, TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}}
		defer client.CloseIdleConnections()
		ask := func(i int) (int, string) {
			req, err := http.NewRequest(http.MethodGet, "https://"+b.nodes[i].cfg.HTTP+"/api/v1/tenants?consistency=local", nil)
			require.NoError(t, err)
			req.Header.Set("Authorization", "Bearer "+text)
			resp, err := client.Do(req)
			require.NoError(t, err)
			defer resp.Body.Close()
			answer, err := io.ReadAll(resp.Body)
			require.NoError(t, err)
			return resp.StatusCode, string(answer)
		}
		for i := range b.nodes {
			code, answer := ask(i)
			require.Equal(t, 200, code, answer)
		}
		require.Contains(t, b.cli(1, "token", "revoke", token.ID), "applied on n1, n2, n3")
		for i := range b.nodes {
			code, answer := ask(i)
			require.Equal(t, 401, code, answer)
			require.Contains(t, answer, "revoked")
		}
	})
}

// The kernel reports who is connected to the socket, so this test needs a real socket.
func TestEventsNameTheUserOfTheSocket(t *testing.T) {
	t.Parallel()
	b := slottedBed(t, 1, 1, fewSlots)
	b.cli(0, "token", "create", "--role", "viewer")
	me, err := user.Current()
	require.NoError(t, err)
	events := b.cli(0, "cluster", "events", "-o", "json")
	require.Contains(t, events, `"actor": "`+me.Username+`"`)
	require.Contains(t, events, "unix socket, uid "+me.Uid+", pid ")
}

// TestTheOperatorDoorServesPlainHTTPToScrapersOnly checks that no sequence of requests on a plain
// HTTP connection reaches the admin API.
func TestTheOperatorDoorServesPlainHTTPToScrapersOnly(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := slottedBed(t, 1, 1, fewSlots)
		token := strings.TrimSpace(b.cli(0, "token", "create", "--role", "admin"))
		say := func(conn net.Conn, lines ...string) string {
			t.Helper()
			_, err := conn.Write([]byte(strings.Join(lines, "\r\n") + "\r\n\r\n"))
			require.NoError(t, err)
			require.NoError(t, conn.SetReadDeadline(time.Now().Add(10*time.Second)))
			answer, err := io.ReadAll(conn)
			require.NoError(t, err)
			return string(answer)
		}
		dial := func() net.Conn {
			t.Helper()
			conn, err := network.Dial(t.Context(), "tcp", b.nodes[0].cfg.HTTP)
			require.NoError(t, err)
			t.Cleanup(func() { _ = conn.Close() })
			return conn
		}
		bearer := "Authorization: Bearer " + token
		require.Contains(t, say(dial(), "GET /api/v1/tenants HTTP/1.0", bearer), "403 Forbidden")
		require.Contains(t, say(dial(), "GET /-/healthy HTTP/1.0"), "200 OK")
		require.Contains(t, say(dial(), "OPTIONS /-/ready HTTP/1.0"), "200 OK", "as haproxy asks")
		// Request the admin API on a kept-alive connection after a permitted request, and with
		// other spellings of the path.
		answer := say(dial(), "GET /-/healthy HTTP/1.1", "Host: x", "", "GET /api/v1/tokens HTTP/1.1", "Host: x", bearer, "",
			"GET /-/healthy/../../api/v1/tokens HTTP/1.1", "Host: x", bearer, "", "GET http://x/api/v1/tokens HTTP/1.1", "Host: x", "X-Forwarded-Proto: https", bearer, "Connection: close")
		require.Equal(t, 1, strings.Count(answer, "200 OK"), answer)
		require.Equal(t, 3, strings.Count(answer, "use https or the unix socket"), answer)
		// The same port also serves TLS.
		conf := &tls.Config{RootCAs: b.nodes[0].node.Door.Credentials().CAs.Pool(), ServerName: "n1"}
		conn, err := dialTLS(t.Context(), b.nodes[0].cfg.HTTP, conf)
		require.NoError(t, err)
		defer conn.Close()
		require.Contains(t, say(conn, "GET /api/v1/tokens HTTP/1.1", "Host: x", bearer, "Connection: close"), "200 OK")

		st, err := os.Stat(filepath.Join(b.nodes[0].cfg.DataDir, server.SocketName))
		require.NoError(t, err)
		require.Equal(t, os.FileMode(0o600), st.Mode().Perm())
	})
}

// TestOwnCertificatesOfTheOperatorDoor covers --web.config.file, --ca-file, and the settings that
// the web configuration must not contain.
func TestOwnCertificatesOfTheOperatorDoor(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		dir, ca := t.TempDir(), newOwnCA(t)
		keep := func(name string, text []byte) string {
			path := filepath.Join(dir, name)
			require.NoError(t, os.WriteFile(path, text, 0o600))
			return path
		}
		config := keep("web.yml", []byte("tls_server_config:\n  cert_file: crt\n  key_file: key\n"))
		renew := func() {
			pair := ownPair(t, ca, testkit.WorldOf(t).Host(1))
			keep("crt", pair[0])
			keep("key", pair[1])
		}
		renew()
		b := slottedBed(t, 1, 1, fewSlots, func(c *server.Config) {
			c.WebConfig = config
		})
		token := keep("token", []byte(b.cli(0, "token", "create", "--role", "viewer")))
		remote := []string{"--server", "https://" + b.nodes[0].cfg.HTTP, "--token-file", token, "tenant", "list"}
		b.cli(0, remote...) // verifies the CA of the token
		trust := append([]string{"--ca-file", keep("ca", ca.Bundle().Roots())}, remote...)
		b.cli(0, trust...)
		ca = newOwnCA(t) // replace the CA and the certificate in place; both files are reloaded
		renew()
		_, msg, code := b.try(0, trust...)
		require.Equal(t, exitFailed, code, msg)
		keep("ca", ca.Bundle().Roots())
		b.cli(0, trust...)

		_, err := tlsconfig.ReadWeb(keep("users.yml", []byte("tls_server_config:\n  cert_file: crt\n  key_file: key\nbasic_auth_users:\n  a: $2y$10$UqwZzqqm.zWMzSPKcH.LqObGG2SqKD1fKZTsFEDJBQg7BGZVpkHAC\n")))
		require.ErrorContains(t, err, "basic_auth_users")
		_, err = tlsconfig.ReadWeb(keep("empty.yml", nil))
		require.ErrorContains(t, err, "no tls_server_config")
	})
}

// TestARotationThatWasInterruptedIsWaitedFor checks that running `cert rotate-ca` again waits for
// the rotation that is already in progress.
func TestARotationThatWasInterruptedIsWaitedFor(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := slottedBed(t, 3, 3, fewSlots)
		b.stop(2)
		for range 2 {
			testkit.Eventually(b.t, "n3 is waited for", func() error {
				_, msg, code := b.try(0, "cert", "rotate-ca", "--timeout", "2s")
				require.NotEqual(t, exitConflict, code, msg)
				if code != exitFailed || !strings.Contains(msg, "waiting for certificates from the new CA on") || !strings.Contains(msg, "n3") {
					return fmt.Errorf("exit %d: %s", code, msg)
				}
				return nil
			})
		}
	})
}
