// Package roster knows who belongs to the cluster, where each member is, and when it was heard.
//
// Members says who may talk to this node, and at which address each is reached. Three things are known
// of how they are, and they differ in who says so:
//
//	Contacts    what members have reported to this node; the leader decides by a Table of them
//	View        what the leader has last told this node of all members
//	Sightings   when anybody last heard of a member; they outlast a restart, and are for people
//
// None of that enters the log.
package roster
