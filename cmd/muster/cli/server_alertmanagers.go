package cli

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/urfave/cli/v2"

	"github.com/muster-metrics/muster/api/usertext"
	"github.com/muster-metrics/muster/cluster/ruler/notify"
	"github.com/muster-metrics/muster/cmd/muster/server"
)

// configureAlertmanagers parses the --alertmanager flags.
func configureAlertmanagers(c *cli.Context, cfg *server.Config) (err error) {
	urls := slices.DeleteFunc(slices.Clone(c.StringSlice("alertmanager.url")), func(text string) bool { return text == "" })
	file := c.String("alertmanager.config-file")
	if file == "" {
		if cfg.Alertmanagers, err = notify.FromURLs(urls...); err != nil {
			return fmt.Errorf("--alertmanager.url: %w", err)
		}
		return nil
	}
	if len(urls) > 0 {
		return errors.New("--alertmanager.url and --alertmanager.config-file cannot be combined: list the Alertmanagers in the file's section `default`")
	}
	cfg.ReadAlertmanagers = func() (notify.Alertmanagers, error) { return readAlertmanagers(file) }
	cfg.Alertmanagers, err = cfg.ReadAlertmanagers()
	return err
}

func readAlertmanagers(file string) (sections notify.Alertmanagers, err error) {
	text, err := usertext.ReadFile(file)
	if err != nil {
		return nil, fmt.Errorf("--alertmanager.config-file: %w", err)
	}
	if _, err = usertext.Document(text); err == nil { // the decoder would ignore a second document
		sections, err = notify.Parse(usertext.FromJSON(text), filepath.Dir(file))
	}
	if err != nil {
		return nil, fmt.Errorf("--alertmanager.config-file %s: %w", file, usertext.ExplainConfig(text, err))
	}
	return sections, nil
}
