package cli

import (
	"cmp"
	"net/http"
	"net/url"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/muster-metrics/muster/api/admin"
)

func certCommand(std stdio) *cli.Command {
	return &cli.Command{
		Name:  "cert",
		Usage: "show, issue, renew and revoke cluster certificates",
		Subcommands: []*cli.Command{
			{
				Name: "show", Usage: "show the CA and all certificates",
				Action: func(c *cli.Context) error {
					return sendAndPrint(c, std, getRequest(certificatesPath), std.certificates)
				},
			},
			{
				Name: "ca", Usage: "print the cluster's CA certificates, with which clients verify the nodes",
				Action: func(c *cli.Context) error {
					return sendAndPrint(c, std, getRequest("/api/v1/ca"), func(a admin.CABundle) { std.printf("%s", a.PEM) })
				},
			},
			certIssue(std),
			{
				Name: "revoke", Usage: "revoke a reader or writer certificate", ArgsUsage: "SERIAL", Flags: []cli.Flag{dryRunFlag()},
				Action: func(c *cli.Context) error {
					serial := c.Args().First()
					return sendChange(c, std, "revoked certificate "+serial, request{method: http.MethodDelete, path: certificatesPath + "/" + url.PathEscape(serial)})
				},
			},
			certRenew(std),
			certRotateCA(std),
		},
	}
}

const certificatesPath = "/api/v1/certificates"

func (s stdio) certificates(a admin.Certificates) {
	var rows [][]string
	for _, ca := range a.CAs {
		state := "being replaced"
		if ca.Newest {
			state = "signs"
		}
		rows = append(rows, []string{ca.Fingerprint[:min(12, len(ca.Fingerprint))], state, ca.Expires, list(ca.KeyOn, "no reachable node")})
	}
	s.table([]string{"CA", "STATE", "EXPIRES", "KEY ON"}, rows)
	rows = nil
	for _, m := range a.Members {
		rows = append(rows, []string{m.Node, dash(m.CA), dash(m.Expires), dash(m.RenewAt)})
	}
	s.printf("\n")
	s.table([]string{"NODE", "CA", "EXPIRES", "RENEWS"}, rows)
	if len(a.Issued) > 0 {
		rows = nil
		for _, i := range a.Issued {
			tenant := cmp.Or(i.Tenant, "all")
			if i.Dead != "" {
				tenant += " (" + i.Dead + ")"
			}
			rows = append(rows, []string{i.Serial, i.Role, i.Name, tenant, i.Expires, dash(i.By)})
		}
		s.printf("\n")
		s.table([]string{"SERIAL", "ROLE", "NAME", "TENANT", "EXPIRES", "BY"}, rows)
	}
	if text := rotationText(a); text != "" {
		s.printf("\n%s\n", text)
	}
}

// rotationText describes the progress of the CA rotation. It returns "" if no rotation is in
// progress.
func rotationText(a admin.Certificates) string {
	r := a.Rotation
	if r == nil {
		return ""
	}
	text := "CA rotation in progress since " + r.Since + ": "
	switch {
	case len(r.Awaited) > 0:
		return text + "waiting for certificates from the new CA on " + strings.Join(r.Awaited, ", ") + "."
	case r.Finishing:
		return text + "the old CA is about to be dropped."
	default:
		return text + "every node has a certificate from the new CA. " + oldCertificatesWork
	}
}

const oldCertificatesWork = "Existing tokens, reader certificates and CA files work until `muster cert rotate-ca --finish`."

// newCAWarning accompanies a recovery that replaces the CA.
const newCAWarning = "senders, Grafana and load balancers that have the old CA file cannot connect until it is replaced with the output of `muster cert ca`"

func certRenew(std stdio) *cli.Command {
	return &cli.Command{
		Name: "renew", Usage: "renew this node's certificate now; nodes also renew automatically before expiry", Flags: []cli.Flag{dryRunFlag()},
		Action: func(c *cli.Context) error {
			r := request{method: http.MethodPost, path: certificatesPath + "/renew", dryRun: c.Bool("dry-run")}
			return sendAndPrint(c, std, r, func(own admin.MemberCertificate) {
				if c.Bool("dry-run") {
					std.changed("renewed the certificate of "+own.Node+", which expires at "+own.Expires, admin.Outcome{DryRun: true})
					return
				}
				std.printf("renewed the certificate of %s: it expires at %s and will be renewed automatically at %s\n", own.Node, own.Expires, own.RenewAt)
			})
		},
	}
}
