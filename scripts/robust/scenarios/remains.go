package scenarios

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/muster-metrics/muster/cluster/raftdir"
	"github.com/muster-metrics/muster/scripts/robust/testbed"
)

// compareDataDirs compares the data directories of stopped nodes. Their Raft logs must match, their
// control states must be equal at the same revision, and the Raft configuration must list exactly
// the members.
func compareDataDirs(r *testbed.Run) error {
	nodes := r.Fleet.Nodes
	var all []*raftdir.StoppedNode
	defer func() {
		for _, r := range all {
			_ = r.Close()
		}
	}()
	least := uint64(0)
	for _, n := range nodes {
		stopped, err := raftdir.OpenStopped(n.Dir)
		if err != nil {
			return fmt.Errorf("%s: %w", n.Name, err)
		}
		all = append(all, stopped)
		if least == 0 || stopped.Revision() < least {
			least = stopped.Revision()
		}
	}
	hash := uint64(0)
	for i, stopped := range all {
		st, err1 := stopped.StateAt(least)
		servers, err2 := stopped.Servers()
		if err := errors.Join(err1, err2); err != nil {
			return fmt.Errorf("%s: %w", nodes[i].Name, err)
		}
		if i == 0 {
			hash = st.Hash()
		} else if st.Hash() != hash {
			r.Found("at revision %d, %s has state hash %x but %s has %x", least, nodes[0].Name, hash, nodes[i].Name, st.Hash())
		}
		var members []string
		for _, m := range st.Members() {
			members = append(members, m.GetName())
		}
		slices.Sort(members)
		if s := slices.Sorted(maps.Keys(servers)); !slices.Equal(s, members) {
			r.Found("%s: the Raft configuration lists %v, but the members are %v", nodes[i].Name, s, members)
		}
	}
	return compareLogs(r, all, least)
}

// compareLogs compares the Raft log entries up to a revision that every node has applied.
func compareLogs(r *testbed.Run, all []*raftdir.StoppedNode, upTo uint64) error {
	nodes := r.Fleet.Nodes
	type entry struct{ term, sum uint64 }
	seen, by := map[uint64]entry{}, map[uint64]string{}
	for i, stopped := range all {
		first, last, err := stopped.Entries()
		if err != nil {
			return fmt.Errorf("%s: %w", nodes[i].Name, err)
		}
		for index := max(first, 1); index <= min(last, upTo); index++ {
			var e entry
			if e.term, e.sum, err = stopped.Entry(index); err != nil {
				return fmt.Errorf("%s: %w", nodes[i].Name, err)
			}
			other, ok := seen[index]
			switch {
			case !ok:
				seen[index], by[index] = e, nodes[i].Name
			case other != e:
				r.Found("Raft log entry %d on %s (term %d) differs from the entry on %s (term %d)", index, nodes[i].Name, e.term, by[index], other.term)
			}
		}
	}
	return nil
}

var electionWon = regexp.MustCompile(`raft: election won".* term=(\d+)`)

// forbiddenLogText lists strings that must not appear in any node's log output.
var forbiddenLogText = []string{
	"panic:", "fatal error:", "DATA RACE",
	"differs from the state rebuilt at startup", "control state differs", "control states differ",
}

// checkLogs scans the log output of all nodes, including removed nodes, for forbidden messages and for terms
// with two election winners. It returns the number of elections.
func checkLogs(r *testbed.Run) (terms int, err error) {
	files, err := filepath.Glob(filepath.Join(r.Dir, "*.log"))
	if err != nil {
		return 0, err
	}
	winner := map[string]string{}
	for _, file := range files {
		node := strings.TrimSuffix(filepath.Base(file), ".log")
		text, err := os.ReadFile(file)
		if err != nil {
			return 0, err
		}
		for line := range strings.Lines(string(text)) {
			if m := electionWon.FindStringSubmatch(line); m != nil {
				if other, ok := winner[m[1]]; ok && other != node {
					r.Found("%s and %s both won term %s", other, node, m[1])
				}
				winner[m[1]] = node
			}
			for _, t := range forbiddenLogText {
				if strings.Contains(line, t) {
					r.Found("%s: %s", node, strings.TrimSpace(line))
				}
			}
		}
	}
	if len(winner) == 0 {
		return 0, fmt.Errorf("no election found in the logs in %s: check that the pattern still matches Raft's log message", r.Dir)
	}
	return len(winner), nil
}
