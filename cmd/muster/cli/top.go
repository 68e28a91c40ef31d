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
	"github.com/muster-metrics/muster/cmd/muster/cli/display"
)

func topCommand(std stdio) *cli.Command {
	return &cli.Command{
		Name: "top", Usage: "show the largest tenants live; q quits",
		Flags: append(usageFlags(), &cli.DurationFlag{Name: "interval", Value: 2 * time.Second, Usage: "refresh interval"}),
		Action: func(c *cli.Context) error {
			if c.Duration("interval") <= 0 {
				return usageError(errors.New("--interval: want a positive duration"))
			}
			out, ok := display.Raw(std.out).(*os.File)
			if !ok || !isTerminal(out) || wantsJSON(c) {
				return sendAndPrint(c, std, usageRequest(c), std.usageList)
			}
			return liveTop(c, out)
		},
	}
}

// liveTop redraws the tenant usage list on a terminal until the user quits.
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
	fmt.Fprint(out, "\x1b[?1049h\x1b[?25l") // switch to the alternate screen and hide the cursor
	defer fmt.Fprint(out, "\x1b[?25h\x1b[?1049l")
	return redraw(ctx, out, c.Duration("interval"), func() (string, error) { return topScreen(c, out) })
}

// interrupt is the byte that Ctrl-C produces on a terminal in raw mode.
const interrupt = 3

// awaitQuit calls the given function when the user types q or Ctrl-C.
func awaitQuit(in io.Reader, end func()) {
	defer end()
	var key [1]byte
	for key[0] != 'q' && key[0] != interrupt {
		if _, err := in.Read(key[:]); err != nil {
			return
		}
	}
}

// redraw draws a new screen at every interval until ctx is done. After the first screen, errors are
// displayed instead of returned, because the node may be restarting.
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
		// Overwrite the previous screen line by line to avoid flicker. A terminal in raw mode does
		// not add carriage returns.
		fmt.Fprint(out, "\x1b[H"+strings.ReplaceAll(text, "\n", "\x1b[K\r\n")+"\x1b[J")
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
	}
}

// topScreen renders the tenant usage list to fit the terminal.
func topScreen(c *cli.Context, out *os.File) (string, error) {
	width, height, err := term.GetSize(int(out.Fd()))
	if err != nil || width == 0 || height == 0 {
		width, height = 80, 24
	}
	const reservedLines = 5 // number of screen lines reserved for everything but the tenant rows
	r := usageRequest(c)
	if !c.IsSet("limit") {
		r.query.Set("limit", fmt.Sprint(min(max(height-reservedLines, 1), 1000)))
	}
	list, err := fetch[usage.List](c, r.path+"?"+r.query.Encode())
	if err != nil {
		return "", err
	}
	heading := fmt.Sprintf("muster top  %s  by %s  (q quits)\n\n", time.Now().Format(time.TimeOnly), c.String("sort"))
	return truncateLines(heading+usageWithin(list, width), width, height-1), nil
}

// columnGap matches the spaces between the cells of a table.
var columnGap = regexp.MustCompile(`  +`)

// usageWithin renders the usage list within the given width, without truncating any number. To make
// it fit, it drops the limit names, then the middle of long tenant names, and then columns from the
// right.
func usageWithin(list usage.List, width int) string {
	var b bytes.Buffer
	stdio{&b, &b}.usageList(list)
	lines := strings.SplitAfter(b.String(), "\n")
	rows := make([][]string, len(list.Tenants)+2) // one row per tenant, plus the heading and the total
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
	available := func() int { return width - tableWidth(rows) + longest } // width available for tenant names
	for available() < min(longest, minNameWidth) && len(rows[0]) > 2 {
		for i, row := range rows {
			rows[i] = slices.Delete(row, len(row)-2, len(row)-1)
		}
	}
	nameWidth := max(available(), minNameWidth)
	for _, row := range rows {
		row[0] = shortName(row[0], nameWidth)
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

// minNameWidth is the minimum width to which a tenant name is shortened.
const minNameWidth = 12

// shortName shortens a long name by removing its middle, because many names share a prefix or
// suffix.
func shortName(name string, width int) string {
	if len(name) <= width {
		return name
	}
	return name[:(width-1)/2] + "…" + name[len(name)-width/2:]
}

// truncateLines truncates text to fit a screen with the given width and height in characters.
func truncateLines(text string, width, height int) string {
	lines := strings.SplitAfter(text, "\n")
	for i, line := range lines {
		if r := []rune(strings.TrimSuffix(line, "\n")); len(r) > width {
			lines[i] = string(r[:width]) + "\n"
		}
	}
	return strings.Join(lines[:min(len(lines), max(height, 1))], "")
}
