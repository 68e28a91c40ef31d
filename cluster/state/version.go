package state

import (
	"errors"
	"fmt"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// The range of cluster versions that this release supports. The cluster version is part of the
// state and is raised once all members support a newer version. Commands and fields of a version
// are not used before then, so nodes of different releases compute the same state from the same
// log.
const (
	OldestVersion = 1
	NewestVersion = 11
)

// ErrClusterVersion means that a control state or a command requires a cluster version that this
// release does not support.
var ErrClusterVersion = errors.New("unsupported cluster version")

// Version returns the cluster version. It never decreases.
func (s *clusterFacts) Version() uint32 { return max(s.cluster.GetVersion(), 1) }

// Versions is the range of cluster versions that a node supports.
type Versions struct{ Oldest, Newest uint32 }

// ReportedVersions returns the version range from a node's report. A node that reports no range
// supports only version 1.
func ReportedVersions(oldest, newest uint32) Versions {
	if newest == 0 {
		return Versions{1, 1}
	}
	return Versions{max(oldest, 1), newest}
}

// Supports reports whether the version is in the range.
func (v Versions) Supports(version uint32) bool { return v.Oldest <= version && version <= v.Newest }

func (v Versions) String() string {
	if v.Oldest == v.Newest {
		return fmt.Sprint(v.Oldest)
	}
	return fmt.Sprintf("%d to %d", v.Oldest, v.Newest)
}

// CheckState returns an error if the state's cluster version is not supported.
func (v Versions) CheckState(st *State) error {
	if v.Supports(st.Version()) {
		return nil
	}
	return fmt.Errorf("the control state has cluster version %d, but this release supports %s: %w: start a release that supports it", st.Version(), v, ErrClusterVersion)
}

// CheckCommand returns an error if the command requires a newer cluster version.
func (v Versions) CheckCommand(cmd *clusterpb.Command) error {
	if to := cmd.GetRaiseVersion().GetVersion(); to > v.Newest {
		return fmt.Errorf("the cluster is being raised to cluster version %d, but this release supports %s: %w", to, v, ErrClusterVersion)
	}
	if to := cmd.GetInit().GetClusterVersion(); to > v.Newest {
		return fmt.Errorf("the cluster was created with cluster version %d, but this release supports %s: %w", to, v, ErrClusterVersion)
	}
	if HasUnknownFields(cmd.ProtoReflect()) {
		return fmt.Errorf("the command has fields unknown to this release, which supports cluster version %s: %w", v, ErrClusterVersion)
	}
	return nil
}

// HasUnknownFields reports whether a message contains fields unknown to this release.
func HasUnknownFields(m protoreflect.Message) bool {
	if len(m.GetUnknown()) > 0 {
		return true
	}
	found := false
	m.Range(func(fd protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		switch {
		case fd.Message() == nil || fd.IsMap():
		case fd.IsList():
			for i := range v.List().Len() {
				found = found || HasUnknownFields(v.List().Get(i).Message())
			}
		default:
			found = HasUnknownFields(v.Message())
		}
		return !found
	})
	return found
}
