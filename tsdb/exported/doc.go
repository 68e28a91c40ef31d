// Package exported renames series labels that collide with the labels that muster adds.
//
// Operator queries, the StoreAPI and the bucket add a tenant label and a replica label to each
// series. If a series already has a label with such a name, that label is shown as exported_<name>,
// as in Prometheus when a scraped label collides with a target label. If that name is also taken,
// the label is shown as exported_exported_<name>:
//
//	stored labels                            shown labels, with tenant_id added for tenant t
//	{job="a"}                                {job="a", tenant_id="t"}
//	{tenant_id="x"}                          {exported_tenant_id="x", tenant_id="t"}
//	{exported_tenant_id="y"}                 {exported_tenant_id="y", tenant_id="t"}
//	{exported_tenant_id="y", tenant_id="x"}  {exported_exported_tenant_id="x", exported_tenant_id="y", tenant_id="t"}
//
// Series without a colliding label are not renamed. If a tenant stores the same series in the forms
// of both the second and the third example, the two are shown as one series with the samples of
// both. In the bucket, they are in separate blocks, whose Form lets Names.Restore return the written
// labels.
//
// Names.Rename performs the renaming. Names.Split translates matchers on shown labels into matchers
// on stored labels. Sorted orders renamed series by their shown labels.
package exported
