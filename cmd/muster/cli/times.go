package cli

import (
	"fmt"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/muster-metrics/muster/api/usertext"
)

// timeFlag parses a flag that holds a time, and warns if the time is probably not the intended one.
func timeFlag(c *cli.Context, name string, now time.Time, scale usertext.Scale) (time.Time, error) {
	at, err := usertext.Time(c.String(name), now)
	if err != nil {
		return at, fmt.Errorf("--%s %w", name, err)
	}
	if err := usertext.CheckTime(c.String(name), now, scale); err != nil {
		warn(c, fmt.Sprintf("--%s %v", name, err))
	}
	return at, nil
}

// durationScales has the flags with a duration that are not a cli.DurationFlag, or not usertext.Short. The node checks the
// fields of tenants and settings.
var durationScales = map[string]usertext.Scale{
	"compare": usertext.Short, "max-block-duration": usertext.Short, "since": usertext.Short, "step": usertext.Short,
	"ttl": usertext.AnyLength, "unused": usertext.AnyLength,
}

// durationWarnings describes each duration in the command's flags and variables that is probably not the intended one.
func durationWarnings(c *cli.Context) (lines []string) {
	for _, f := range c.Command.Flags {
		name := f.Names()[0]
		scale, isListed := durationScales[name]
		if _, isDuration := f.(*cli.DurationFlag); !isListed && !isDuration {
			continue
		}
		if err := usertext.CheckDuration(c.String(name), scale); err != nil {
			lines = append(lines, fmt.Sprintf("--%s %v", name, err))
		}
	}
	return lines
}
