package admin

import (
	"regexp"
	"sync"
)

// reword returns the text to show for a refusal. The texts of State.Apply are part of the control
// state's hash and cannot change, so unclear ones are replaced here. Other texts are returned as they are.
func reword(message string) string {
	for i, pattern := range rewordingPatterns() {
		if pattern.MatchString(message) {
			return pattern.ReplaceAllString(message, rewordings[i].shown)
		}
	}
	return message
}

var formatVerb = regexp.MustCompile(`%#?[a-zT]`)

// rewordingPatterns returns a pattern for each rewording, which matches whole messages. A quoted
// argument matches only as a whole, so that a user's text is never taken for a part of the format.
var rewordingPatterns = sync.OnceValue(func() []*regexp.Regexp {
	patterns := make([]*regexp.Regexp, len(rewordings))
	for i, r := range rewordings {
		patterns[i] = regexp.MustCompile("^" + formatVerb.ReplaceAllStringFunc(regexp.QuoteMeta(r.format), func(verb string) string {
			if verb == "%d" {
				return `(-?\d+)`
			}
			return `("(?:[^"\\]|\\.)*"…?|[^"]*?)`
		}) + "$")
	}
	return patterns
})

// rewordings pairs format strings of package state with the texts to show, in which $1 is the first
// argument. The first match applies.
var rewordings = []struct{ format, shown string }{
	{"the command has no change that this version knows", "the command contains no change that this release supports"},
	{"the command's change %T is not known to this version", "this release does not support the change $1"},
	{"the command's time %d is none", "invalid command time $1"},
	{
		"the cluster speaks version %d already: its version never falls",
		"the cluster is already at version $1, and its version cannot be lowered",
	},
	{
		"this request id was used for another change, at revision %d: each change has an id of its own",
		"this request id was used for another change, at revision $1: use a new ID for each change",
	},
	{
		"%s %s was changed meanwhile, it has version %d: compare again",
		"$1 $2 was changed concurrently and is now at version $3: repeat the command",
	},
	{"%s %d lies outside of the time until now, %d", "invalid $1 $2: want a time no later than now, $3"},
	{
		"the CA is being replaced since %s: `muster cert show` tells who is awaited, `muster cert rotate-ca --finish` ends it",
		"a CA rotation has been in progress since $1: see the pending nodes with `muster cert show`, then run `muster cert rotate-ca --finish`",
	},
	{
		"the CA is not being replaced: `muster cert rotate-ca` begins that",
		"no CA rotation is in progress: start one with `muster cert rotate-ca`",
	},
	{"nobody has asked that the old CA be dropped", "the old CA cannot be dropped before `muster cert rotate-ca --finish`"},
	{
		"role %s: want reader or writer; nodes get theirs by joining",
		"role $1: want reader or writer; nodes get their certificates when they join",
	},
	{
		"the certificate would end at %s: want a time within ten years",
		"the certificate would expire at $1: want a time within ten years",
	},
	{
		"there is no tenant %s: create it first, since the certificate is bound to it and not to a later one of its name",
		"there is no tenant $1: create it first, because a certificate can only be bound to an existing tenant",
	},
	{"the certificates have %d bytes: want a new CA's, at most %d", "the new CA's certificates have $1 bytes: want 1 to $2"},
	{"%s is no member", "$1 is not a member"},
	{"%s is no member: it was removed at revision %d", "$1 is not a member: it was removed at revision $2"},
	{"%s is no member: `muster cluster members` lists them", "$1 is not a member: see `muster cluster members`"},
	{
		"%s is no member: only a member can be what is left of the cluster",
		"$1 is not a member: recover the cluster on one of its members",
	},
	{"%s is joining still: wait until it is active, or stop it", "$1 is still joining: wait until it is active, or stop it"},
	{"%s is being removed since revision %d: nothing is left to drain", "$1 cannot be drained: its removal began at revision $2"},
	{
		"%s is being removed, not drained: `muster cluster remove %s --cancel` ends that",
		"$1 is being removed, not drained: cancel the removal with `muster cluster remove $2 --cancel`",
	},
	{
		"weight %d: want 1 to %d, 100 is the usual one; a node that shall hold nothing is removed",
		"weight $1: want 1 to $2 (the default is 100); to move all slots off a node, remove the node",
	},
	{
		"%s is a member with another data directory (store %d). If that one is gone for good: `muster cluster join --replace --token T HOST:PORT`, which gives up what only it held. Else start %s with its own --data-dir, or this node with another --node-name",
		"$1 is a member with another data directory (store $2). If that directory is permanently lost, run `muster cluster join --replace --token T HOST:PORT`, which abandons samples that have no other replica. Otherwise start $3 with its own --data-dir, or this node with another --node-name",
	},
	{"the cluster has %d members: that is the most", "the cluster has reached the limit of $1 members: remove a node first"},
	{
		"the cluster has seen %d data directories: that is the most",
		"the cluster has reached the limit of $1 data directories, including former ones",
	},
	{
		"this data directory was given up as store %d of %s: join with an empty one",
		"this data directory (store $1 of $2) was declared lost: join with an empty directory",
	},
	{
		"%s has this data directory, but with another key: bring back its pki folder, or join with an empty directory and --replace",
		"$1 has this data directory, but with another key: restore its pki directory, or join with an empty directory and --replace",
	},
	{
		"the removal of %s has not begun: its slots and its data have to leave it first",
		"the removal of $1 has not begun: its slots and samples must move to other nodes first",
	},
	{"%s holds %d slots of ring %s still", "$1 still holds $2 slots of ring $3"},
	{
		"%s held slots of ring %s until revision %d, reads may ask for that time, and nobody else answers yet",
		"$1 held slots of ring $2 until revision $3, and no other node can serve queries for that period yet",
	},
	{
		"ring %s would have %s for %s: lower its replication factor first, `muster ring set %s --replication-factor %d`, or, if %s is gone for good, use --force",
		"ring $1 would have $2 for $3: lower its replication factor first, `muster ring set $4 --replication-factor $5`, or use --force if $6 is permanently lost",
	},
	{"store %d has the custodians %v, not %v: look again", "store $1 has the custodians $2, not $3: retry with the current state"},
	{
		"store %d left the cluster and reads may still ask for it: it needs a custodian",
		"store $1 left the cluster, but queries may still need its samples: assign a custodian",
	},
	{"store %d of %s was given up at revision %d", "store $1 of $2 was declared lost at revision $3"},
	{"store %d is no active node's other than %s", "store $1 must belong to an active node other than $2"},
	{"store %d is not that of an active node", "store $1 does not belong to an active node"},
	{
		"ring %s: %s is being removed and its slots have to leave it: `muster cluster remove %s --cancel` ends that",
		"ring $1: $2 is being removed, so its slots must move: cancel the removal with `muster cluster remove $3 --cancel`",
	},
	{
		"ring %s: %s not the replicas or the quorum that the ring promises, and a repair is not cancelled: `muster ring show %s` tells how far it is",
		"ring $1: $2 not reached the ring's replication factor or write quorum, so the move cannot be cancelled: see its progress with `muster ring show $3`",
	},
	{
		"ring %s: a move was asked for at revision %d: look again",
		"ring $1: another move was requested at revision $2: retry with the current state",
	},
	{"a move of cause %d for %s", "invalid move cause $1 for $2"},
	{
		"ring %s was planned at %d, a node became active at %d: ask again",
		"ring $1 was planned at revision $2, but a node became active at revision $3: repeat the command",
	},
	{"slot %d: ring %s has %d", "invalid slot $1: ring $2 has $3 slots"},
	{
		"slot %d: store %d is no active node's of ring %s: ask again",
		"slot $1: store $2 does not belong to an active node of ring $3: repeat the command",
	},
	{"slot %d: store %d is no active node's of ring %s", "slot $1: store $2 does not belong to an active node of ring $3"},
	{
		"ring %s has %d slots for good: another number needs another ring",
		"ring $1 has $2 slots, which cannot be changed: create another ring",
	},
	{
		"there are %d rings, deleted ones with history included: that is the most",
		"the cluster has reached the limit of $1 rings, including deleted rings whose epochs have not expired: use an existing ring",
	},
	{
		"%s is the last ring: a tenant that comes would have none",
		"$1 is the last ring, and new tenants need a ring: create another ring first",
	},
	{"no ring would be left: a tenant that comes would have none", "no ring would be left for new tenants: keep at least one ring"},
	{
		"there are %d tenants, as many as the setting max_tenants allows",
		"the cluster has reached the limit of $1 tenants: raise the setting max_tenants, or delete a tenant",
	},
	{
		"tenant %s was deleted at revision %d, and its data is kept no longer",
		"tenant $1 was deleted at revision $2, and its data can no longer be restored",
	},
	{"pattern %s: no tenant id has the byte %#x", "pattern $1: the byte $2 is not allowed in a tenant ID"},
	{"%s%s is beyond what is possible, %d", "$1$2 must be at most $3"},
	{
		"%s is %q for as long as the cluster lives: blocks in the bucket carry it",
		"$1 is $2 and cannot be changed, because blocks in the bucket have this label",
	},
	{"the tenant's and the replica's label are both %s", "tenant_label and replica_label are both $1: use different names"},
	{
		"a token needs a time at which it expires; 0, never, is for people's tokens only",
		"the token needs a valid expiry time; only viewer, operator and admin tokens may have none",
	},
	{
		"a new token is bound to nobody: its first use binds it",
		"bound_name must be empty: a token is bound to a node at its first use",
	},
	{"a new token was used by nobody", "used must be empty for a new token"},
	{"the token's end %d is no time", "invalid token expiry time $1"},
	{
		"there is no token %s: it was revoked, or its time is over; `muster token create --role node` makes one",
		"there is no token $1: it was revoked or has expired; create a join token with `muster token create --role node`",
	},
	{
		"token %s is a person's, not a node's: `muster token create --role node` makes one",
		"token $1 is not a join token: create one with `muster token create --role node`",
	},
	{
		"token %s has expired: `muster token create --role node` makes another",
		"token $1 has expired: create another with `muster token create --role node`",
	},
	{
		"token %s was for %s, and that many have used it: `muster token create --role node` makes another",
		"token $1 has reached its limit of $2: create another with `muster token create --role node`",
	},
}
