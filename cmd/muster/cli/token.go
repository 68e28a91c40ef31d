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
					return createToken(c, std, tokensPath, body)
				},
			},
			{
				Name: "list", Usage: "list the tokens, without their secrets",
				Action: func(c *cli.Context) error {
					return listTokens(c, std, tokensPath, "muster token create")
				},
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

func createTenantToken(c *cli.Context, std stdio) error {
	body := map[string]any{}
	if c.IsSet("also") {
		also := listOf(c, "also")
		if len(also) == 0 {
			return usageError(errors.New("--also is empty: name the other tenants, or omit it"))
		}
		body["also"] = also
	}
	kinds := listOf(c, "access")
	access := strings.Join(kinds, ",")
	if len(kinds) > 1 && !slices.ContainsFunc(kinds, func(k string) bool { return k != "read" && k != "write" && k != "read-write" }) {
		access = "read-write"
	}
	if access == "read,rules" || access == "rules,read" {
		access = "rules"
	}
	restricted := c.IsSet("access") && access != "read-write"
	if restricted { // older releases refuse the field
		body["access"] = access
	}
	if err := createToken(c, std, tenantPath(c.Args().First())+"/tokens", body); err != nil {
		return err
	}
	if restricted {
		warnOfHeaderAuth(c, std)
	}
	if (!restricted || access == "write") && !c.IsSet("also") {
		noteSplitNeedsAlso(c, std)
	}
	return nil
}

type createdToken struct {
	ID, Token, Access, Expires string
	Also                       []string
}

// createToken creates a token and prints only the token to stdout, so that a script can store it.
func createToken(c *cli.Context, std stdio, path string, body map[string]any) error {
	if ttl := c.String("ttl"); ttl != "" {
		body["expires"] = ttl
	}
	r := withChangeFlags(c, request{method: http.MethodPost, path: path, body: body})
	return sendAndPrint(c, std, r, func(t createdToken) {
		if r.dryRun {
			std.changed("created a token", admin.Outcome{DryRun: true})
			return
		}
		std.notef("token %s%s, shown only once", t.ID, accessSuffix(t.Access)+alsoSuffix(t.Also))
		if t.Expires != "" {
			std.notef(", valid until %s", t.Expires)
		}
		std.notef(":\n")
		std.printf("%s\n", t.Token)
	})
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
	return sendChange(c, std, "revoked token "+id, request{method: http.MethodDelete, path: path + "/" + url.PathEscape(id)})
}

// listTokens prints the tokens at an admin API path. The `create` argument is the command to
// suggest if there are no tokens.
func listTokens(c *cli.Context, std stdio, path, create string) error {
	return sendAndPrint(c, std, getRequest(path), func(a struct{ Tokens []admin.Token }) {
		if len(a.Tokens) == 0 {
			std.notef("no tokens; `%s` creates one\n", create)
			return
		}
		rows := make([][]string, 0, len(a.Tokens))
		for _, t := range a.Tokens {
			state, role := "valid", t.Role
			switch {
			case t.Expired:
				state = "expired"
			case t.UsedBy != "":
				state = "used by " + t.UsedBy
			}
			if t.Uses > 1 && !t.Expired {
				state += fmt.Sprintf("; %d of %d uses left", *t.UsesLeft, t.Uses)
			}
			if t.Tenant != "" {
				role = "tenant" + accessSuffix(t.Access) + alsoSuffix(t.Also)
			}
			rows = append(rows, []string{t.ID, role, state, t.Created, dash(t.By), cmp.Or(t.Expires, "never")})
		}
		slices.SortFunc(rows, func(a, b []string) int { // sort by role, creation time, expiry and ID
			return cmp.Or(strings.Compare(a[1], b[1]), strings.Compare(a[3], b[3]), strings.Compare(a[5], b[5]), strings.Compare(a[0], b[0]))
		})
		std.table([]string{"ID", "ROLE", "STATE", "CREATED", "BY", "EXPIRES"}, rows)
	})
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
