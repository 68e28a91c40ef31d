package cli

import (
	"net/http"

	"github.com/urfave/cli/v2"

	"github.com/muster-metrics/muster/api/admin"
)

func tenantCreate(std stdio) *cli.Command {
	return &cli.Command{
		Name: "create", Usage: "create a tenant", ArgsUsage: "ID", Flags: creationFlags(tenantFlags(true)...),
		Action: func(c *cli.Context) error {
			id := c.Args().First()
			if err := checkCreationFlags(c); err != nil {
				return err
			}
			tenant, err := tenantFromFlags(c)
			if err != nil {
				return err
			}
			err = putTenant(c, std, "created tenant "+id, request{path: tenantPath(id), body: tenant, ifVersion: new(int64)})
			if err == nil && !wantsJSON(c) && !c.Bool("dry-run") {
				std.senderHint(c, id)
			}
			return keepExisting(c, std, err, "tenant", tenantPath(id), tenantTexts(id, tenant))
		},
	}
}

// putTenant creates or updates a tenant. It warns if this ends the period in which a deleted tenant
// with the same ID could be restored.
func putTenant(c *cli.Context, std stdio, done string, r request) error {
	r.method = http.MethodPut
	return sendAndWarn(c, std, withChangeFlags(c, r), func(a admin.PutOutcome) {
		std.changed(done, a.Outcome)
		std.shorterRetention(c.Args().First(), a.ShorterRetention, a.DryRun)
		std.bucketRetention(c.Args().First(), a.BucketOutcome, a.DryRun)
		std.seriesRetention(c.Args().First(), a.SeriesRetention)
		if a.EndedDeletion == "" {
			return
		}
		verb := "is"
		if a.DryRun {
			verb = "would be"
		}
		std.notef("A deleted tenant with this ID was restorable until %s. It %s gone now: the new tenant is empty.\n", a.EndedDeletion, verb)
		std.keptData(c.Args().First(), a.KeptOutcome, a.DryRun)
	})
}

// keptData prints the data of a restorable tenant that a creation undeletes or destroys.
func (s stdio) keptData(id string, k admin.KeptOutcome, dryRun bool) {
	switch {
	case k.Undeleted != nil && dryRun:
		s.notef("The pruned tenant %s would come back with %s.\n", id, k.Undeleted)
	case k.Undeleted != nil:
		s.notef("The pruned tenant %s is back with %s.\n", id, k.Undeleted)
	case k.Destroyed != nil && dryRun:
		s.notef("This would destroy the deleted tenant %s with %s. To keep it, first run `muster tenant undelete %s`.\n", id, k.Destroyed, id)
	case k.Destroyed != nil:
		s.notef("This destroyed the deleted tenant %s with %s.\n", id, k.Destroyed)
	}
}
