package cli

import (
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"net/url"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/muster-metrics/muster/api/admin"
)

// changeFlags appends the flags shared by all commands that change a versioned object.
func changeFlags(own ...cli.Flag) []cli.Flag {
	return append(own, dryRunFlag(),
		&cli.Int64Flag{Name: "if-version", Usage: "change the object only if it has this version; 0 requires that it does not exist", DefaultText: "any version"},
		requestIDFlag())
}

func dryRunFlag() cli.Flag {
	return &cli.BoolFlag{Name: "dry-run", Usage: "validate the change and show its effect without applying it"}
}

func requestIDFlag() cli.Flag {
	return &cli.StringFlag{Name: "request-id", Usage: "retry the change with this ID; it is applied only once", DefaultText: "generated"}
}

// withChangeFlags applies --dry-run, --request-id and --if-version to a request.
func withChangeFlags(c *cli.Context, r request) request {
	r.dryRun = c.Bool("dry-run")
	if findFlag(c.Command.Flags, "request-id") != nil {
		if r.id = c.String("request-id"); r.id == "" {
			r.id = newRequestID()
		}
	}
	if c.IsSet("if-version") {
		v := c.Int64("if-version")
		r.ifVersion = &v
	}
	return r
}

// queryOf converts the named flags, if set, to URL query parameters: --bucket-is-enough becomes
// bucket_is_enough.
func queryOf(c *cli.Context, flags ...string) url.Values {
	q := url.Values{}
	for _, name := range flags {
		if text := flagText(c, name); c.IsSet(name) && text != "" {
			q.Set(strings.ReplaceAll(name, "-", "_"), text)
		}
	}
	return q
}

// flagText returns the value of a flag of any type as it would be typed once.
func flagText(c *cli.Context, name string) string {
	if _, isList := findFlag(c.Command.Flags, name).(*cli.StringSliceFlag); isList {
		return strings.Join(c.StringSlice(name), ",")
	}
	return fmt.Sprint(c.Value(name))
}

func newRequestID() string {
	id := make([]byte, 16)
	_, _ = rand.Read(id) // crypto/rand.Read never fails
	return hex.EncodeToString(id)
}

// changed prints the outcome of a control state change. The `done` argument describes the change
// and starts with a past participle, as in "created tenant team-a".
func (s stdio) changed(done string, a admin.Outcome) {
	if a.DryRun {
		s.printf("dry run, nothing was changed; the command would have %s\n", done)
		return
	}
	s.printf("%s at revision %d, applied on %s\n", done, a.Revision, list(a.Applied, "no node yet"))
	if len(a.Pending) > 0 {
		s.notef("not yet applied on %s\n", strings.Join(a.Pending, ", "))
	}
}

// sendChange sends a control state change to the admin API and prints the outcome.
func sendChange(c *cli.Context, std stdio, done string, r request) error {
	return sendAndPrint(c, std, withChangeFlags(c, r), func(a admin.Outcome) { std.changed(done, a) })
}

// withWarnings is a pointer to a response that embeds admin.FieldWarnings.
type withWarnings[T any] interface {
	*T
	TakeWarnings() []string
}

// sendAndWarn is like sendAndPrint for a response with warnings. It prints them to stderr in every
// output format, and omits them from stdout.
func sendAndWarn[T any, P withWarnings[T]](c *cli.Context, std stdio, r request, print func(T)) error {
	raw, err := sendRequest(c, r)
	if err != nil {
		return err
	}
	var a T
	if err := decode(raw, &a); err != nil {
		return err
	}
	warnings := P(&a).TakeWarnings()
	defer warn(c, warnings...)
	if wantsJSON(c) && len(warnings) > 0 {
		return std.json(a)
	}
	return printResponse(c, std, raw, print)
}
