package cli

import (
	"net/http"
	"slices"
	"strings"

	"github.com/muster-metrics/muster/api/cause"
	"github.com/muster-metrics/muster/api/clusterstatus"
)

// Releases up to 0.7.0 send no codes with their messages. This file has the only decisions that depend on a node's wording.

// olderWordings holds parts of those releases' messages. All parts of an entry must occur in one message.
var olderWordings = []struct {
	cause cause.Code
	parts []string
}{
	{cause.Incomplete, []string{"incomplete answer: "}},
	{cause.NodesSilent, []string{"incomplete answer: ", "not answer"}},
	{cause.NoCluster, []string{"incomplete answer: ", "this node belongs to no cluster"}},
	{cause.NodeRemoved, []string{" was removed from cluster "}},
	{cause.UnknownBlocks, []string{"samples may be missing:"}},
	{cause.BucketUnread, []string{"not read from the bucket"}},
	{cause.UploadsNotLoaded, []string{"may not have loaded them yet"}},
	{cause.OnlyDownsampled, []string{"has only downsampled blocks"}},
	{cause.AmbiguousLabel, []string{"samples may be missing or count twice:"}},
}

// causesOf returns the causes in a response's header or, for an older node, the causes of its messages.
func causesOf(h http.Header, messages ...string) cause.Set {
	causes, found := cause.Read(h)
	if found {
		return causes
	}
	for _, text := range messages {
		for _, w := range olderWordings {
			if !slices.ContainsFunc(w.parts, func(part string) bool { return !strings.Contains(text, part) }) {
				causes = append(causes, w.cause)
			}
		}
	}
	return causes
}

// isSilent reports whether the status lists a node as not responding. An older node's alarms do not name their nodes.
func isSilent(st clusterstatus.Status, node string) bool {
	if silent := st.SilentNodes(); len(silent) > 0 {
		return slices.Contains(silent, node)
	}
	return slices.ContainsFunc(st.Problems, func(p string) bool {
		return strings.HasPrefix(p, node+" has not responded") || strings.HasPrefix(p, node+" has not contacted")
	})
}
