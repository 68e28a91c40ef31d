package state

import (
	"bytes"
	"fmt"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// Defaults of a new cluster.
const (
	DefaultRing              = "default"
	DefaultReplicationFactor = 3
	DefaultSlots             = 4096
	DefaultWeight            = 100
)

// maxCertificates is the maximum total size of the CA certificates in bytes, enough for a dozen.
const maxCertificates = 64 << 10

// initCluster creates the cluster with one active member and the default ring, which accepts all
// tenants and has all its slots on that member.
func initCluster(e *edit, c *clusterpb.InitCluster) (uint64, *clusterpb.Refusal) {
	if cl := e.next.cluster; cl != nil {
		return 0, Refuse(clusterpb.Refusal_EXISTS, "", "this node belongs to the cluster %s already", Quote(cl.GetName()))
	}
	settings := c.GetSettings()
	if settings == nil {
		settings = DefaultSettings()
	}
	settings = fillSettings(copyOf(settings))
	first := &clusterpb.PutRing{Name: DefaultRing, ReplicationFactor: c.GetReplicationFactor(), Slots: c.GetSlots()}
	if first.ReplicationFactor == 0 {
		first.ReplicationFactor = DefaultReplicationFactor
	}
	if r := firstRefusal(e.expect("cluster", c.GetName(), 0), checkInit(c), checkSettings(settings), e.next.checkRing(first)); r != nil {
		return 0, r
	}
	settings.Version = e.rev
	settings.ChangedMs, settings.ChangedBy = e.timeMs, e.requester()
	e.next.cluster = &clusterpb.Cluster{
		Name: c.GetName(), Id: c.GetId(), Incarnation: 1, CaCertificates: bytes.Clone(c.GetCaCertificates()),
		NextStore: 1, CreatedMs: e.timeMs, WidestWindowMs: resolveConfig(nil, settings.GetTenantDefaults()).window(),
		Version: c.GetClusterVersion(), AutoShards: c.GetAutoShards(),
	}
	addHash(e, kindCluster, e.next.cluster)
	e.next.settings = settings
	addHash(e, kindSettings, settings)
	e.recordAllWindows()

	m := e.newMember(c.GetMember(), c.GetStoreId())
	m.State, m.Activated = clusterpb.MemberState_ACTIVE, e.rev
	e.setMember(m)
	for _, t := range c.GetTokens() {
		if r := e.addToken(t); r != nil {
			return 0, r
		}
	}
	first.Placement = placeAllOn(StoreOf(m.GetStore()), slotsOf(first), e.rev)
	if r := e.newRing(first); r != nil {
		return 0, r
	}
	e.changed = AllChanged
	e.setEvent("cluster created", c.GetName(), "first member "+m.GetName())
	return e.rev, nil
}

func checkInit(c *clusterpb.InitCluster) *clusterpb.Refusal {
	if !clusterID.MatchString(c.GetId()) {
		return Invalid("id", "cluster id %s: want 16 bytes as hex", Quote(c.GetId()))
	}
	if n := len(c.GetCaCertificates()); n > maxCertificates {
		return Invalid("ca_certificates", "the certificates have %d bytes: at most %d", n, maxCertificates)
	}
	return firstRefusal(checkName("name", "cluster name", c.GetName()), checkMember(c.GetMember(), c.GetStoreId()))
}

// setCluster replaces the cluster object with a copy modified by f.
func (e *edit) setCluster(f func(*clusterpb.Cluster)) {
	next := copyOf(e.next.cluster)
	f(next)
	subtractHash(e, kindCluster, e.next.cluster)
	addHash(e, kindCluster, next)
	e.next.cluster = next
}

// raiseVersion raises the cluster version.
func raiseVersion(e *edit, c *clusterpb.RaiseVersion) (uint64, *clusterpb.Refusal) {
	from := e.next.Version()
	if c.GetVersion() <= from {
		return 0, Invalid("version", "the cluster speaks version %d already: its version never falls", from)
	}
	e.setCluster(func(cl *clusterpb.Cluster) { cl.Version = c.GetVersion() })
	if e.next.Supports(featureTenantWindows) && len(e.next.cluster.GetWindows()) == 0 {
		widest := e.next.WidestWindow()
		e.setCluster(func(cl *clusterpb.Cluster) {
			cl.Windows = []*clusterpb.WindowPeriod{{PastMs: widest, FutureMs: widest}}
		})
		e.recordAllWindows()
	}
	if from < uint32(SourceLabels) && e.next.Supports(SourceLabels) {
		e.setCluster(func(cl *clusterpb.Cluster) { cl.SourceLabelsMs = e.timeMs })
	}
	if from < uint32(SafeDefaults) && e.next.Supports(SafeDefaults) {
		if r := upgradeSettings(e, c.GetTrustedNetworks()); r != nil {
			return 0, r
		}
	}
	e.changed.Settings = true
	e.setEvent("cluster version raised", fmt.Sprint(c.GetVersion()), fmt.Sprintf("from %d: every member speaks it", from))
	return e.rev, nil
}
