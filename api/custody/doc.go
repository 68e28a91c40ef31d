// Package custody moves the blocks of a node that is being removed to other nodes, so that
// its samples stay readable.
//
// A custodian is a node that keeps the blocks of one that left, and answers reads for them.
// Evacuator runs on every node and empties its store when the node is being removed; begin with
// Evacuator.emptyStore. Custodian is the custodian's side. health.Copies judges which node is the
// best custodian, and whether a second one has to keep a spare copy of the newer blocks.
//
//	leaving node                                  custodian
//	slots moved, epochs closed   (by the leader)
//	no write in flight
//	heads cut into blocks
//	blocks in the bucket, verified
//	custodian chosen             ── Raft ──▶      learns that it is one
//	blocks sent, unchanged       ── Hand ──▶      <ulid>.part, checked, renamed
//	list of all blocks sent      ── Seal ──▶      seal.json: answers for the store
//	the same for a spare copy, if it is needed
//	store recorded as empty      ── Raft ──▶
//	member removed               (by the leader)
//
// Every stage first looks at what is done already, so that it can be repeated by the same
// process or the next one. This is what happens after a crash:
//
//	the leaving node crashes
//	  before or in a cut        the WAL has what no block has; it cuts again
//	  before or in an upload    see ship/doc.go
//	  before the custodian is   no node knows of it; one is chosen again
//	  committed
//	  after that                the state names it; the same one continues
//	  while it sends a block    the custodian drops what arrived; the block is sent again
//	  before the seal           Seal returns the missing blocks
//	  after the seal, before    both nodes answer for the store; it seals again
//	  EmptyStore
//	  after EmptyStore          nothing is left to do
//	the custodian crashes
//	  while it gets a block     see adopted.Stores; the block is sent again
//	  before the seal           it does not answer for the store; it is sealed again
//	  after the seal            it opens the blocks in the seal, and answers
//	the custodian is lost
//	  before the node is out    another one is chosen after a while
//	  after that                its blocks are lost, or only in the bucket; see below
//	the leader crashes          the next one finds everything in the state
//
// A custodian that is being removed hands over what it keeps in the same way: the new
// custodian is named beside it, and replaces it once it has sealed the store. One that stays does
// so too when a better custodian has appeared; see Evacuator.review.
//
// A store that was lost, with its disk or with its custodian, gets a custodian, too, which fetches
// what the store had from the other replicas: see Evacuator.claimLost and repair.Rebuilder.
package custody
