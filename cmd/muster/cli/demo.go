package cli

import (
	"errors"
	"os"

	"github.com/urfave/cli/v2"

	"github.com/muster-metrics/muster/cmd/muster/demo"
	"github.com/muster-metrics/muster/cmd/muster/display"
)

func demoCommand(std stdio) *cli.Command {
	return &cli.Command{
		Name:  "demo",
		Usage: "run a cluster of three nodes with live samples on this machine",
		Flags: []cli.Flag{
			&cli.DurationFlag{Name: "duration", Usage: "end after this time and check the samples; exits with 1 if some are missing", DefaultText: "until Ctrl-C"},
			&cli.BoolFlag{Name: "keep", Usage: "keep data and logs"},
		},
		Action: func(c *cli.Context) error {
			self, err := os.Executable()
			if err != nil {
				return err
			}
			err = demo.Run(c.Context, demo.Config{
				Binary: self, Duration: c.Duration("duration"), Keep: c.Bool("keep"), Out: display.Raw(std.out),
			})
			if errors.Is(err, demo.ErrVerdict) {
				return exitError{exitFailed}
			}
			return err
		},
		Subcommands: []*cli.Command{{
			Name: "scraper", Hidden: true, Usage: "scrape and send samples for the demo if no prometheus is on the PATH",
			Flags: []cli.Flag{
				&cli.StringFlag{Name: "config", Usage: "a prometheus.yml", Required: true},
				&cli.StringFlag{Name: "dir", Usage: "not used: the scraper keeps nothing on disk"},
			},
			Action: func(c *cli.Context) error {
				return demo.Scrape(c.Context, c.String("config"))
			},
		}},
	}
}

// isTerminal reports whether w is a terminal.
func isTerminal(w any) bool {
	f, ok := w.(*os.File)
	if !ok {
		return false
	}
	st, err := f.Stat()
	return err == nil && st.Mode()&os.ModeCharDevice != 0
}
