package cli

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/cluster/pki"
)

const tokensPath = "/api/v1/tokens" //nolint:gosec // a URL path, not a credential

func tokenCommand(std stdio) *cli.Command {
	return &cli.Command{
		Name:  "token",
		Usage: "create, list and revoke join and operator tokens",
		Subcommands: []*cli.Command{
			{
				Name: "create", Usage: "create a token and show it once",
				Flags: []cli.Flag{
					&cli.StringFlag{Name: "role", Usage: "node, viewer, operator or admin"},
					ttlFlag("1h for join tokens, otherwise no limit"),
					&cli.UintFlag{Name: "uses", Usage: "with --role node: number of nodes that may join", DefaultText: "1"},
					dryRunFlag(), requestIDFlag(), // this command has no --if-version flag, because a new token has no version
				},
				Action: func(c *cli.Context) error {
					if c.String("role") == "" {
						return usageError(errors.New("muster token create needs --role node, viewer, operator or admin"))
					}
					body := map[string]any{"role": c.String("role")}
					if c.IsSet("uses") {
						body["uses"] = c.Uint("uses")
					}
					return sendAndPrint(c, std, tokenRequest(c, tokensPath, body), std.createdToken)
				},
			},
			{
				Name: "list", Usage: "list the join and operator tokens; `muster tenant token list` lists a tenant's tokens",
				Action: func(c *cli.Context) error { return sendAndPrint(c, std, getRequest(tokensPath), std.tokens) },
			},
			{
				Name: "revoke", Usage: "revoke a token", ArgsUsage: "ID", Flags: changeFlags(),
				Action: func(c *cli.Context) error {
					id := c.Args().First()
					return revokeToken(c, std, tokensPath, id)
				},
			},
		},
	}
}

func ttlFlag(byDefault string) cli.Flag {
	return &cli.StringFlag{Name: "ttl", Aliases: []string{"expires"}, Usage: "token validity period, such as 1h or 30d", DefaultText: byDefault}
}

// tokenRequest returns the request that creates a token.
func tokenRequest(c *cli.Context, path string, body map[string]any) request {
	if ttl := c.String("ttl"); ttl != "" {
		body["expires"] = ttl
	}
	return withChangeFlags(c, request{method: http.MethodPost, path: path, body: body})
}

// createdToken prints only the token to stdout, so that a script can store it. Join and operator tokens have a subset
// of a tenant token's fields.
func (s stdio) createdToken(t admin.NewTenantToken) {
	if t.DryRun {
		s.changed("created a token", t.Outcome)
		return
	}
	s.notef("token %s%s, shown only once", t.ID, nameSuffix(t.Name)+accessSuffix(t.Access)+alsoSuffix(t.Also)+bindingSuffix(t.Binding))
	if t.Expires != "" {
		s.notef(", valid until %s", t.Expires)
	}
	s.notef(":\n")
	s.printf("%s\n", t.Token)
}

// accessSuffix returns the text that follows a restricted token's ID or role.
func accessSuffix(access string) string {
	if access == "read" || access == "write" {
		return ", " + access + "-only"
	}
	if access == "rules" {
		return ", reads and changes rules"
	}
	return ""
}

// alsoSuffix names the tenants that a token covers besides its owner.
func alsoSuffix(tenants []string) string {
	if len(tenants) == 0 {
		return ""
	}
	return ", also for " + firstNames(tenants)
}

func revokeToken(c *cli.Context, std stdio, path, id string) error {
	r := withChangeFlags(c, request{method: http.MethodDelete, path: path + "/" + url.PathEscape(id)})
	return sendAndPrint(c, std, r, func(a admin.Revocation) {
		id = cmp.Or(a.ID, id) // the argument may be a name
		std.changed("revoked token "+id, a.Outcome)
		if a.Use != nil {
			std.lastUse(c, id, *a.Use)
		}
	})
}

func (s stdio) tokens(a struct{ Tokens []admin.Token }) {
	if len(a.Tokens) == 0 {
		s.notef("no tokens; `muster token create` creates one\n")
		return
	}
	rows := make([][]string, 0, len(a.Tokens))
	for _, t := range a.Tokens {
		rows = append(rows, tokenRow(t, t.Role))
	}
	s.tokenTable(rows)
}

func tokenRow(t admin.Token, role string) []string {
	state := "valid"
	switch {
	case t.Expired:
		state = "expired"
	case t.UsedBy != "":
		state = "used by " + t.UsedBy
	case t.ExpiresSoon:
		state = "expires soon"
	}
	if t.Uses > 1 && !t.Expired {
		state += fmt.Sprintf("; %d of %d uses left", *t.UsesLeft, t.Uses)
	}
	if t.ReplacedBy != "" {
		state += "; replaced by " + t.ReplacedBy
	}
	return []string{t.ID, role, state, t.Created, dash(t.By), cmp.Or(t.Expires, "never")}
}

// tokenTable prints the results of tokenRow, which may have further columns.
func (s stdio) tokenTable(rows [][]string, further ...string) {
	slices.SortFunc(rows, func(a, b []string) int { // sort by role, creation time, expiry and ID
		return cmp.Or(strings.Compare(a[1], b[1]), strings.Compare(a[3], b[3]), strings.Compare(a[5], b[5]), strings.Compare(a[0], b[0]))
	})
	s.table(append([]string{"ID", "ROLE", "STATE", "CREATED", "BY", "EXPIRES"}, further...), rows)
}

func secretCommand(std stdio) *cli.Command {
	return &cli.Command{
		Name:  "secret",
		Usage: "generate the shared secret for forming a cluster",
		Subcommands: []*cli.Command{{
			Name:  "new",
			Usage: "print a new random secret, for --cluster-secret-file on every machine",
			Description: "Install the same file on every machine, readable only by muster's user:\n" +
				"   muster secret new > secret\n\n" +
				"To rotate the secret, add the new secret on a line above the old one on every machine, then remove the old one everywhere. No restart is needed.",
			Action: func(c *cli.Context) error {
				secret := pki.NewSecret()
				if wantsJSON(c) {
					return std.json(map[string]string{"secret": secret})
				}
				std.printf("%s\n", secret)
				return nil
			},
		}},
	}
}
