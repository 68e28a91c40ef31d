package cli

import (
	"errors"
	"net/http"
	"strings"

	"github.com/urfave/cli/v2"
)

// healthCommand returns `muster health`, a probe for service managers and for container images
// without a shell.
func healthCommand(std stdio) *cli.Command {
	return &cli.Command{
		Name:        "health",
		Usage:       "check that this node's server is responding",
		Description: "A responding node may not be ready, for example before it joins a cluster. Do not restart it for that reason.",
		Flags: []cli.Flag{
			&cli.BoolFlag{Name: "ready", Usage: "also check readiness for writes and queries"},
		},
		Action: func(c *cli.Context) error {
			path := "/-/healthy"
			if c.Bool("ready") {
				path = "/-/ready"
			}
			answer, err := sendRequest(c, getRequest(path))
			var f *failure
			if errors.As(err, &f) && f.status == http.StatusServiceUnavailable {
				f.Code, f.Text = exitUnhealthy, "not ready: "+f.Text
			}
			if err != nil {
				return err
			}
			status := strings.TrimSpace(string(answer))
			if wantsJSON(c) {
				return std.json(map[string]string{"status": status})
			}
			std.printf("%s\n", status)
			return nil
		},
	}
}
