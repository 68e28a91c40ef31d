package cli

import (
	"os"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/muster-metrics/muster/cmd/muster/cli/selftest"
)

func selftestCommand(std stdio) *cli.Command {
	return &cli.Command{
		Name:  "selftest",
		Usage: "check that a local three-node cluster keeps every acknowledged sample",
		Action: func(c *cli.Context) error {
			self, err := os.Executable()
			if err != nil {
				return err
			}
			return std.selftest(c, self)
		},
	}
}

// selftest runs the self-test and prints each step as it completes.
func (s stdio) selftest(c *cli.Context, binary string) error {
	type step struct {
		Step    string  `json:"step"`
		OK      bool    `json:"ok"`
		Seconds float64 `json:"seconds"`
	}
	steps := []step{}
	err := selftest.Run(c.Context, selftest.Config{Binary: binary, Done: func(what string, took time.Duration, err error) {
		steps = append(steps, step{what, err == nil, took.Seconds()})
		if !wantsJSON(c) && err == nil {
			s.printf("ok  %s (%.1f s)\n", what, took.Seconds())
		}
	}})
	if wantsJSON(c) {
		if perr := s.json(map[string]any{"ok": err == nil, "steps": steps}); perr != nil {
			return perr
		}
	} else if err == nil {
		s.printf("All steps succeeded: muster works on this machine.\n")
	}
	return err
}
