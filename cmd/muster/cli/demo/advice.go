package demo

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
)

// adviceTransport replaces the systemd commands that the cluster status suggests, because the demo's nodes are not services.
type adviceTransport struct {
	next     http.RoundTripper
	commands *strings.Replacer
}

func newAdviceTransport(next http.RoundTripper, nodes []*fleet.Node) adviceTransport {
	var files []string
	for _, n := range nodes {
		files = append(files, n.LogFile())
	}
	quoted, _ := json.Marshal(strings.Join(files, " ")) // a string always has an encoding
	logs := string(quoted[1 : len(quoted)-1])
	return adviceTransport{next, strings.NewReplacer(
		"systemctl start muster", restartCommand(),
		"systemctl status muster", fmt.Sprintf("pgrep -lP %d", os.Getpid()),
		"systemctl edit muster", "ulimit -a",
		"journalctl -u muster -n 50 --no-pager", "tail -n 50 "+logs,
		"journalctl -u muster --grep", "cat "+logs+" | grep",
	)}
}

func (a adviceTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.URL.Path != "/api/v1/cluster/status" {
		return a.next.RoundTrip(r)
	}
	r = r.Clone(r.Context())
	r.Header.Set("Accept-Encoding", "identity")
	response, err := a.next.RoundTrip(r)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		return nil, err
	}
	text := a.commands.Replace(string(body))
	response.Body = io.NopCloser(strings.NewReader(text))
	response.ContentLength = int64(len(text))
	response.Header.Del("Content-Length")
	return response, nil
}
