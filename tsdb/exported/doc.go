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
// Thanos Receive overwrites such labels instead, which merges distinct series and corrupts sums. A further prefix is
// added only if the name is taken, or every scraped exported_tenant_id would be renamed. A series needs the same
// labels in the bucket as on the StoreAPI, or a Thanos Querier counts it twice, so no label can record the written
// names. The block's ID records them, because source IDs survive compaction. A block with a written
// exported_tenant_id is therefore copied once more before its upload.
//
// Names.Rename performs the renaming. Names.Split translates matchers on shown labels into matchers
// on stored labels. Sorted orders renamed series by their shown labels.
//
// # Origins in block IDs
//
// An upload renames a series' own tenant_id to exported_tenant_id, but a sender may also write exported_tenant_id
// itself. To tell these cases apart after compaction, the block's ID records which one applies.
//
// The last four bytes of an uploaded block's ULID are the big-endian CRC-32 of the first twelve, XORed with 0x100 +
// 16 × A + B. A and B are the origins of the exported_ names of the replica and tenant labels, in alphabetical order
// of these labels:
//
//   - 0: unknown, also for a series that was written with a gap after two or more exported_ names
//   - 1: none: no series has an exported_ name
//   - 2: the name with the most prefixes
//   - 3: none: the tenant wrote these names
//   - 4, 5: the name with one prefix, or with two
//
// For example, 0x112 means that no series has exported_receive_replica, and that exported_tenant_id was written as
// tenant_id.
//
// A Compactor must not merge blocks with different origins, because it would merge series that differ only in their
// form. A no-compact mark would stop the compaction of the neighbouring blocks too. The rarer forms therefore have
// their own value of the replica label, which Queriers already drop: the last two digits of the cluster's ID are XORed
// with A−2 and B−2, where these are positive. The catalogue has the cluster's ID itself.
//
// If the CRC is not XORed (exact_names in the catalogue), series with an origin other than 2 have the label
// __written_names__.
package exported
