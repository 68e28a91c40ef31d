package cli

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"

	"github.com/urfave/cli/v2"

	"github.com/muster-metrics/muster/api/admin"
)

func certRotateCA(std stdio) *cli.Command {
	return &cli.Command{
		Name:  "rotate-ca",
		Usage: "replace the cluster's CA without downtime; run again with --finish to drop the old CA",
		Flags: []cli.Flag{
			&cli.BoolFlag{Name: "finish", Usage: "drop the old CA once every node has a certificate from the new one"},
			&cli.DurationFlag{Name: "timeout", Value: commandTimeout, Usage: "how long to wait; the rotation continues in the background"},
			dryRunFlag(),
		},
		Action: func(c *cli.Context) error {
			cl, err := newClient(c)
			if err != nil {
				return err
			}
			ctx, cancel := context.WithTimeout(c.Context, c.Duration("timeout"))
			defer cancel()
			finish := c.Bool("finish")
			raw, err := cl.raw(ctx, withChangeFlags(c, request{method: http.MethodPost, path: certificatesPath + "/rotate", body: map[string]bool{"finish": finish}}))
			if err != nil && (finish || c.Bool("dry-run") || !isRotating(ctx, cl, err)) {
				return err
			}
			if err == nil {
				var answer admin.Rotated
				if err := decode(raw, &answer); err != nil {
					return err
				}
				warn(c, answer.Warnings...)
			}
			if c.Bool("dry-run") {
				return printResponse(c, std, raw, func(a admin.Outcome) {
					if finish {
						std.changed("dropped the old CA once no node needs it", a)
					} else {
						std.changed("started to replace the CA", a)
					}
				})
			}
			all, err := waitForRotation(ctx, cl, std, finish)
			if err != nil {
				return err
			}
			if wantsJSON(c) {
				return std.json(all)
			}
			if finish {
				std.printf("The old CA has been dropped. Create new operator tokens and reissue reader certificates.\n")
				return nil
			}
			std.printf("Every node has a certificate from the new CA. %s\n", oldCertificatesWork)
			return nil
		},
	}
}

// isRotating reports whether the cluster refused a new CA rotation because an earlier rotation is
// still issuing certificates to some nodes. In that case, rerunning an interrupted command resumes
// waiting for those nodes.
func isRotating(ctx context.Context, cl *client, refused error) bool {
	var f *failure
	var all admin.Certificates
	return errors.As(refused, &f) && f.Code == exitConflict &&
		cl.do(ctx, getRequest(certificatesPath), &all) == nil &&
		all.Rotation != nil && !all.Rotation.Finishing && len(all.Rotation.Awaited) > 0
}

// waitForRotation waits until every node has a certificate from the new CA or, with --finish, until
// the old CA has been dropped.
func waitForRotation(ctx context.Context, cl *client, std stdio, finish bool) (raw json.RawMessage, err error) {
	poll := func(ctx context.Context) (progress, error) {
		var all admin.Certificates
		if err := cl.do(ctx, getRequest(certificatesPath), &raw); err != nil {
			return progress{}, err
		}
		err := decode(raw, &all)
		return progress{text: rotationText(all), done: err != nil || all.Rotation == nil || !finish && len(all.Rotation.Awaited) == 0}, err
	}
	err = std.wait(ctx, 0, poll, func(last string) *failure {
		return &failure{Text: last, Next: "start that node, or remove it permanently with `muster cluster remove NODE --force`; the rotation continues in the background"}
	})
	return raw, err
}
