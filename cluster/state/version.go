package state

import (
	"errors"
	"fmt"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// The cluster versions that this release supports. The cluster is at one of them: the
// number is part of the state, and rises once all members support a newer one. Commands
// and fields that belong to a version are not used before it. So nodes of two releases
// that apply the same log have the same state.
const (
	OldestVersion = 1
	NewestVersion = 5
)

// ErrClusterVersion means that a log, a snapshot or a node has a cluster version that the other
// side does not support.
var ErrClusterVersion = errors.New("cluster version not spoken here")

// Version is the cluster version. It never falls.
func (s *clusterFacts) Version() uint32 { return max(s.cluster.GetVersion(), 1) }

// Versions is the range of cluster versions that a node supports.
type Versions struct{ Oldest, Newest uint32 }

// ReportedVersions is the range that a node reports. One that reports none supports version 1 only.
func ReportedVersions(oldest, newest uint32) Versions {
	if newest == 0 {
		return Versions{1, 1}
	}
	return Versions{max(oldest, 1), newest}
}

// Supports says whether the version is in the range.
func (v Versions) Supports(version uint32) bool { return v.Oldest <= version && version <= v.Newest }

func (v Versions) String() string {
	if v.Oldest == v.Newest {
		return fmt.Sprint(v.Oldest)
	}
	return fmt.Sprintf("%d to %d", v.Oldest, v.Newest)
}

// CheckState is an error if the state has a version that is not supported.
func (v Versions) CheckState(st *State) error {
	if v.Supports(st.Version()) {
		return nil
	}
	return fmt.Errorf("the control state is of cluster version %d, this software speaks %s: %w: start a release that does", st.Version(), v, ErrClusterVersion)
}

// CheckCommand is an error if the command belongs to a newer cluster version.
func (v Versions) CheckCommand(cmd *clusterpb.Command) error {
	if to := cmd.GetRaiseVersion().GetVersion(); to > v.Newest {
		return fmt.Errorf("the cluster is raised to cluster version %d, this software speaks %s: %w", to, v, ErrClusterVersion)
	}
	if to := cmd.GetInit().GetClusterVersion(); to > v.Newest {
		return fmt.Errorf("the cluster is created with cluster version %d, this software speaks %s: %w", to, v, ErrClusterVersion)
	}
	if HasUnknownFields(cmd.ProtoReflect()) {
		return fmt.Errorf("a change that this software does not know, it speaks cluster version %s: %w", v, ErrClusterVersion)
	}
	return nil
}

// HasUnknownFields says whether a message has a field that this release does not know.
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
