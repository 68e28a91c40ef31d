package fanout

import (
	"errors"

	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

var (
	errBrokenLink = errors.New("the link to the member is broken")
	errHungDisk   = errors.New("the member's disk hangs")
)

// Blocked returns the members on which a request from self would probably time out although they may send heartbeats,
// each with the reason. Other impaired members still respond, and an impaired node may be unable to reach a
// working one.
func Blocked(healths []*clusterpb.Health, self string) map[string]error {
	own := health.Of(healths, self)
	if !health.HeardWithin(own, health.ContactTimeout(own)) {
		return nil // the report is outdated
	}
	check := own.GetReport().GetSelfCheck()
	blocked := map[string]error{}
	for _, l := range check.GetFaultyLinks() {
		restarted := health.Of(healths, l.GetNode()).GetReport().GetProcess() != l.GetProcess()
		switch {
		case restarted:
		case l.GetBroken() && l.GetError() != "":
			blocked[l.GetNode()] = errBrokenLink
		case l.GetDiskHangs() && !check.GetDiskHangs(): // a stall of all disks must not empty the reports
			blocked[l.GetNode()] = errHungDisk
		}
	}
	return blocked
}

// Blocked returns the reason why a request to a member would probably time out, or nil.
func (g *Group) Blocked(node string) error {
	if node == g.cfg.Self {
		return nil
	}
	return Blocked(g.cfg.Health(), g.cfg.Self)[node]
}
