package cli

import (
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"

	"github.com/urfave/cli/v2"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/cluster/pki"
)

func certIssue(std stdio) *cli.Command {
	return &cli.Command{
		Name:      "issue",
		Usage:     "issue a certificate for a Thanos Querier (reader) or router (writer); its key never leaves this machine",
		ArgsUsage: "NAME",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "role", Usage: "reader or writer"},
			&cli.StringFlag{Name: "tenant", Usage: "restrict the certificate to this tenant", DefaultText: "all tenants"},
			&cli.StringFlag{Name: "ttl", Usage: "validity period, such as 90d", DefaultText: "1y"},
			&cli.StringFlag{Name: "out", Value: ".", Usage: "directory for NAME.crt, NAME.key and ca.crt; created if missing"},
			dryRunFlag(),
		},
		Action: func(c *cli.Context) error {
			if c.String("role") == "" {
				return usageError(errors.New("muster cert issue needs --role reader or writer"))
			}
			if _, err := newClient(c); err != nil {
				return err // report invalid connection flags before generating a key
			}
			return issueCertificate(c, std, c.Args().First())
		},
	}
}

// issuedCertificate is the admin API's response to a certificate signing request.
type issuedCertificate struct {
	Serial      string            `json:"serial"`
	Role        string            `json:"role"`
	Name        string            `json:"name"`
	Tenant      string            `json:"tenant,omitempty"`
	Expires     string            `json:"expires"`
	Files       map[string]string `json:"files,omitempty"`
	Certificate string            `json:"certificate,omitempty"`
	CA          string            `json:"ca,omitempty"`
	admin.Outcome
}

func issueCertificate(c *cli.Context, std stdio, name string) error {
	files := filesOf(c.String("out"), name)
	key, err := pki.NewKey()
	if err != nil {
		return err
	}
	body, err := issueBody(c, key, name)
	if err != nil {
		return err
	}
	r := request{method: http.MethodPost, path: certificatesPath, body: body, dryRun: c.Bool("dry-run")}
	if r.dryRun {
		return sendAndPrint(c, std, r, func(a admin.Outcome) { std.changed("issued a certificate for "+c.String("role")+" "+name, a) })
	}
	// Save the private key first, so that no certificate is issued for a key that could not be
	// stored.
	if err := saveKey(files["key"], key); err != nil {
		return err
	}
	var made issuedCertificate
	raw, err := sendRequest(c, r)
	if err == nil {
		err = decode(raw, &made)
	}
	if err != nil {
		return errors.Join(err, os.Remove(files["key"]))
	}
	err = errors.Join(os.WriteFile(files["certificate"], []byte(made.Certificate), 0o600), os.WriteFile(files["ca"], []byte(made.CA), 0o600))
	if err != nil {
		return fmt.Errorf("save certificate %s (revoke it with `muster cert revoke`): %w", made.Serial, err)
	}
	return made.print(c, std, files)
}

func issueBody(c *cli.Context, key *pki.Key, name string) (map[string]any, error) {
	csr, err := pki.NewRequest(key, name)
	if err != nil {
		return nil, err
	}
	body := map[string]any{"csr": csr, "role": c.String("role"), "name": name}
	for _, flag := range []string{"tenant", "ttl"} {
		if v := c.String(flag); v != "" {
			body[flag] = v
		}
	}
	return body, nil
}

func filesOf(dir, name string) map[string]string {
	return map[string]string{
		"certificate": filepath.Join(dir, filepath.Base(name)+".crt"),
		"key":         filepath.Join(dir, filepath.Base(name)+".key"),
		"ca":          filepath.Join(dir, "ca.crt"),
	}
}

// saveKey writes a private key to a new file, creating the directory if needed.
func saveKey(path string, key *pki.Key) error {
	text, err := key.PEM()
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return fmt.Errorf("save the key: %w", err)
	}
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if errors.Is(err, fs.ErrExist) {
		return &failure{Code: exitConflict, Text: path + " already exists", Next: "choose another name, or another directory with --out", cause: err}
	}
	if err != nil {
		return fmt.Errorf("save the key: %w", err)
	}
	_, err = f.Write(text)
	if err = errors.Join(err, f.Sync(), f.Close()); err != nil {
		return errors.Join(fmt.Errorf("save the key: %w", err), os.Remove(path))
	}
	return nil
}

const storeGatewayNote = "a Store Gateway ignores the certificate and serves all tenants: give this Querier a dedicated Store Gateway whose --selector.relabel-config keeps only this tenant"

func (i issuedCertificate) print(c *cli.Context, std stdio, files map[string]string) error {
	if wantsJSON(c) {
		i.Certificate, i.CA, i.Files = "", "", files
		return std.json(i)
	}
	tenants := "all tenants"
	if i.Tenant != "" {
		tenants = "tenant " + i.Tenant
	}
	std.printf("issued certificate %s for %s %s, %s, until %s\n", i.Serial, i.Role, i.Name, tenants, i.Expires)
	std.printf("%s\n%s\n%s\n", files["certificate"], files["key"], files["ca"])
	std.notef("the certificate is not renewed automatically: issue a new one before it expires\n")
	use := "thanos query --grpc-client-tls-secure --grpc-client-tls-cert=%s --grpc-client-tls-key=%s --grpc-client-tls-ca=%s\n"
	if i.Role == pki.RoleWriter {
		use = "thanos receive --remote-write.client-tls-secure --remote-write.client-tls-cert=%s --remote-write.client-tls-key=%s --remote-write.client-tls-ca=%s\n"
	}
	std.notef(use, files["certificate"], files["key"], files["ca"])
	if i.Tenant != "" && i.Role == pki.RoleReader {
		std.notef("%s\n", storeGatewayNote)
	}
	return nil
}
