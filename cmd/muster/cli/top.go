package cli

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/urfave/cli/v2"
	"golang.org/x/term"

	"github.com/muster-metrics/muster/api/usage"
	"github.com/muster-metrics/muster/cmd/muster/display"
)

func topCommand(std stdio) *cli.Command {
	return &cli.Command{
		Name: "top", Usage: "show the tenants that use most, live; q ends it",
		Flags: append(usageFlags(), &cli.DurationFlag{Name: "interval", Value: 2 * time.Second, Usage: "time between two updates"}),
		Action: func(c *cli.Context) error {
			if c.Duration("interval") <= 0 {
				return usageError(errors.New("--interval: want more than 0"))
			}
			out, ok := display.Raw(std.out).(*os.File)
			if !ok || !isTerminal(out) || wantsJSON(c) {
				return sendAndPrint(c, std, usageRequest(c), std.usageList)
			}
			return liveTop(c, out)
		},
	}
}

// liveTop draws the list on a terminal until somebody ends it.
func liveTop(c *cli.Context, out *os.File) error {
	ctx, end := context.WithCancel(c.Context)
	defer end()
	c.Context = ctx
	if in := int(os.Stdin.Fd()); term.IsTerminal(in) {
		before, err := term.MakeRaw(in)
		if err != nil {
			return err
		}
		defer func() { _ = term.Restore(in, before) }()
		go awaitQuit(os.Stdin, end)
	}
	fmt.Fprint(out, "\x1b[?1049h\x1b[?25l") // another screen, without a cursor
	defer fmt.Fprint(out, "\x1b[?25h\x1b[?1049l")
	return redraw(ctx, out, c.Duration("interval"), func() (string, error) { return topScreen(c, out) })
}

// interrupt is what Ctrl-C sends to a program that reads each key.
const interrupt = 3

// awaitQuit calls end when somebody types q or Ctrl-C.
func awaitQuit(in io.Reader, end func()) {
	defer end()
	var key [1]byte
	for key[0] != 'q' && key[0] != interrupt {
		if _, err := in.Read(key[:]); err != nil {
			return
		}
	}
}

// redraw shows a new screen at each interval until ctx ends. Once there was a screen, an error is
// shown instead of the next one: the node may be starting again.
func redraw(ctx context.Context, out io.Writer, interval time.Duration, screen func() (string, error)) error {
	tick := time.NewTicker(interval)
	defer tick.Stop()
	for drawn := false; ; drawn = true {
		text, err := screen()
		switch {
		case ctx.Err() != nil:
			return nil
		case err != nil && !drawn:
			return err
		case err != nil:
			text = display.Visible(err.Error(), "\n") + "\n"
		}
		// Each line replaces one of the previous screen, so that nothing flickers. The terminal does
		// not add carriage returns.
		fmt.Fprint(out, "\x1b[H"+strings.ReplaceAll(text, "\n", "\x1b[K\r\n")+"\x1b[J")
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
	}
}

// topScreen is the list as it fits into the terminal.
func topScreen(c *cli.Context, out *os.File) (string, error) {
	width, height, err := term.GetSize(int(out.Fd()))
	if err != nil || width == 0 || height == 0 {
		width, height = 80, 24
	}
	const others = 5 // lines beside those of tenants
	r := usageRequest(c)
	if !c.IsSet("limit") {
		r.query.Set("limit", fmt.Sprint(min(max(height-others, 1), 1000)))
	}
	list, err := fetch[usage.List](c, r.path+"?"+r.query.Encode())
	if err != nil {
		return "", err
	}
	heading := fmt.Sprintf("muster top  %s  by %s  (q ends)\n\n", time.Now().Format(time.TimeOnly), c.String("sort"))
	return cutLines(heading+usageWithin(list, width), width, height-1), nil
}

// columnGap separates the cells of a table.
var columnGap = regexp.MustCompile(`  +`)

// usageWithin returns the list so that it fits into the width, without cutting a number. It leaves out
// the names of the limits, then the middle of long tenant names, and then columns from the right.
func usageWithin(list usage.List, width int) string {
	var b bytes.Buffer
	stdio{&b, &b}.usageList(list)
	lines := strings.SplitAfter(b.String(), "\n")
	rows := make([][]string, len(list.Tenants)+2) // with the heading and the sum
	for i := range rows {
		rows[i] = columnGap.Split(strings.TrimSuffix(lines[i], "\n"), -1)
	}
	if tableWidth(rows) > width {
		last := len(rows[0]) - 1
		for _, row := range rows {
			row[last], _, _ = strings.Cut(row[last], " ")
		}
		rows[0][last] = "LIMIT"
	}
	longest := columnWidth(rows, 0)
	room := func() int { return width - tableWidth(rows) + longest } // for the names
	for room() < min(longest, shortestName) && len(rows[0]) > 2 {
		for i, row := range rows {
			rows[i] = slices.Delete(row, len(row)-2, len(row)-1)
		}
	}
	most := max(room(), shortestName)
	for _, row := range rows {
		row[0] = shortName(row[0], most)
	}
	b.Reset()
	display.Table(&b, rows[0], rows[1:])
	return b.String() + strings.Join(lines[len(rows):], "")
}

func columnWidth(rows [][]string, column int) (width int) {
	for _, row := range rows {
		width = max(width, utf8.RuneCountInString(row[column]))
	}
	return width
}

func tableWidth(rows [][]string) int {
	width := 2 * (len(rows[0]) - 1)
	for column := range rows[0] {
		width += columnWidth(rows, column)
	}
	return width
}

// shortestName is how many characters of a tenant's name are always shown.
const shortestName = 12

// shortName leaves out the middle of a longer name: many names begin or end alike.
func shortName(name string, most int) string {
	if len(name) <= most {
		return name
	}
	return name[:(most-1)/2] + "…" + name[len(name)-most/2:]
}

// cutLines shortens a text to a number of lines and each of them to a number of characters.
func cutLines(text string, width, height int) string {
	lines := strings.SplitAfter(text, "\n")
	for i, line := range lines {
		if r := []rune(strings.TrimSuffix(line, "\n")); len(r) > width {
			lines[i] = string(r[:width]) + "\n"
		}
	}
	return strings.Join(lines[:min(len(lines), max(height, 1))], "")
}
