package cli

import (
	"fmt"
	"net/url"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/muster-metrics/muster/api/admin"
)

// explainTenantAuth prints how a new tenant_auth value affects the tenants. A failure to list the
// tenants does not fail the command, because the setting has already been changed.
func explainTenantAuth(c *cli.Context, std stdio, auth, defaultTenant string) {
	withToken, err := tenantIDs(c, url.Values{"with_token": {"true"}})
	var all []string
	if err == nil && auth == "token" {
		all, err = tenantIDs(c, url.Values{})
	}
	if err != nil {
		std.notef("tenant_auth=%s: cannot list the tenants with tokens: %v\n", auth, err)
		return
	}
	for _, line := range tenantAuthNotes(auth, defaultTenant, withToken, all) {
		std.notef("%s\n", line)
	}
	if auth != "token" {
		return
	}
	writers, err := tenantIDs(c, url.Values{"with_write_token": {"true"}})
	if readers := without(withToken, writers); err == nil && len(readers) > 0 {
		std.notef("tenants that cannot write, because all their tokens are read-only: %s\n", firstNames(readers))
	}
}

// warnOfHeaderAuth prints a warning if requests need no credential, so that a read-only or
// write-only token restricts nobody. It prints nothing if the settings cannot be read.
func warnOfHeaderAuth(c *cli.Context, std stdio) {
	if settings, _ := fetch[map[string]any](c, settingsPath); settings["tenant_auth"] == "header" {
		std.notef("tenant_auth is header, so a trusted address can still read and write without a token; `muster settings set tenant_auth=token` requires tokens\n")
	}
}

// noteSplitNeedsAlso explains the limit of a token for one tenant, if the cluster splits writes by a label.
func noteSplitNeedsAlso(c *cli.Context, std stdio) {
	settings, _ := fetch[map[string]any](c, settingsPath)
	if label, _ := settings["split_tenant_label"].(string); label != "" {
		std.notef("with this token, series whose label %s names another tenant are refused; a token with --also covers them\n", label)
	}
}

// without removes the IDs in the sorted list `drop` from ids, in place.
func without(ids, drop []string) []string {
	return slices.DeleteFunc(ids, func(id string) bool {
		_, found := slices.BinarySearch(drop, id)
		return found
	})
}

func tenantIDs(c *cli.Context, query url.Values) ([]string, error) {
	tenants, err := allPages[admin.Tenant](c, tenantsPath, "tenants", query)
	ids := make([]string, len(tenants))
	for i, t := range tenants {
		ids[i] = t.ID
	}
	return ids, err
}

// tenantAuthNotes returns the lines that explain a tenant_auth mode to the operator. Both tenant
// lists must be sorted. The list of all tenants is needed only for the "token" mode.
func tenantAuthNotes(auth, defaultTenant string, withToken, all []string) []string {
	notes := []string{"tenants with tokens: " + firstNames(withToken)}
	switch auth {
	case "header":
		return append(notes,
			"a request with a tenant's token belongs to that tenant; it is refused if its header names a different tenant",
			fmt.Sprintf("a request without a token belongs to the tenant in its header, or to %s if it has no header", defaultTenant),
		)
	case "certificate":
		return append(notes,
			"a request with a tenant's token belongs to that tenant; it is refused if its certificate names a different tenant",
			"a request without a token needs a client certificate",
		)
	case "token":
		return append(notes,
			"tenants without a token: "+firstNames(without(all, withToken)),
			"a request without a token is refused; `muster tenant token create ID` creates one",
		)
	}
	return nil
}

// splitLabelNote explains which credentials split_tenant_label needs, unless requests need none.
func splitLabelNote(auth, label string) string {
	if label == "" || auth == "header" {
		return ""
	}
	return fmt.Sprintf("with tenant_auth=%s, a series is refused if its label %s names a tenant other than the sender, unless the token has that tenant in --also\n", auth, label)
}

// firstNames lists the first 20 names, followed by the number of omitted names.
func firstNames(names []string) string {
	const most = 20
	if len(names) <= most {
		return list(names, "none")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(names[:most], ", "), len(names)-most)
}
