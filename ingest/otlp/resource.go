package otlp

import (
	"slices"
	"strings"

	"github.com/prometheus/otlptranslator"
	"go.opentelemetry.io/collector/pdata/pcommon"

	"github.com/muster-metrics/muster/proto/temporality"
)

// distinguishing lists the attributes of OpenTelemetry's semantic conventions by which resources of
// the same service usually differ.
var distinguishing = []string{
	"host.name", "host.id", "process.pid", "container.name", "container.id", "faas.instance", "aws.ecs.task.arn",
	"k8s.cluster.name", "k8s.node.name", "k8s.namespace.name", "k8s.pod.name", "k8s.pod.uid", "k8s.container.name", "k8s.volume.name",
	"k8s.deployment.name", "k8s.replicaset.name", "k8s.statefulset.name", "k8s.daemonset.name", "k8s.job.name", "k8s.cronjob.name",
	"k8s.replicationcontroller.name", "k8s.hpa.name", "k8s.resourcequota.name", "faas.name",
	"cloud.account.id", "cloud.region", "cloud.availability_zone", "cloud.resource_id",
}

// detectedNamespaces lists the namespaces that SDKs and resource detectors fill. Apart from the distinguishing ones,
// their attributes only describe a resource, and can be long.
var detectedNamespaces = []string{"service", "telemetry", "os", "host", "process", "container", "k8s", "cloud", "faas", "aws", "azure", "gcp", "webengine"}

// tellsApart reports whether resources may differ only in an attribute. Attributes that the sender has chosen, such as
// postgresql.database.name, always may.
func tellsApart(name string) bool {
	namespace, _, hasNamespace := strings.Cut(name, ".")
	if hasNamespace && slices.Contains(detectedNamespaces, namespace) {
		return slices.Contains(distinguishing, name)
	}
	return hasLetterOrDigit(name) && !strings.HasPrefix(name, "__")
}

// shadowedPrefix starts the name under which a resource's attribute is kept if a data point has another value for it.
const shadowedPrefix = "resource."

// sources chooses the attributes that identify the resources without a service.instance.id.
type sources struct {
	Promoted
	namer otlptranslator.LabelNamer
	// of holds the attributes to promote for each resource so far.
	of [][]string
	// added is Points.added, and points the number of data points so far.
	added  [][]string
	points int

	// current has the chosen attributes of the last resource, by their own names and by the names of their labels.
	current map[string]*sourceAttribute
	// labels has the labels of those that the tenant does not promote anyway.
	labels []string
	// split is the attribute that has the name of the split label, or nil.
	split *sourceAttribute
}

type sourceAttribute struct{ name, label, value string }

// resource chooses the attributes of the next resource.
func (s *sources) resource(attributes pcommon.Map) {
	s.of = append(s.of, nil)
	s.labels = nil
	s.split = nil
	clear(s.current)
	id, hasID := attributes.Get("service.instance.id")
	if !s.Sources || hasID && id.AsString() != "" {
		return
	}
	names := &s.of[len(s.of)-1]
	for name, value := range attributes.All() {
		if !tellsApart(name) {
			continue
		}
		label, err := s.namer.Build(name)
		if err != nil || value.AsString() == "" {
			continue
		}
		a := &sourceAttribute{name: name, label: label, value: value.AsString()}
		s.current[name] = a
		s.current[label] = a
		switch {
		case slices.Contains(s.Attributes, name):
		case label == s.SplitLabel:
			s.split = a
		default:
			*names = append(*names, name)
			s.labels = append(s.labels, label)
		}
	}
	s.labels = slices.Clip(s.labels)
}

// point marks the next data point if it is a delta, and keeps the resource's attributes that its own would hide.
func (s *sources) point(attributes pcommon.Map, isDelta bool) {
	s.points++
	if !s.Sources {
		return
	}
	added := s.labels
	own, hidden := s.compare(attributes)
	if len(own) > 0 {
		added = slices.DeleteFunc(slices.Clone(added), func(label string) bool { return own[label] })
	}
	for _, a := range hidden {
		attributes.PutStr(shadowedPrefix+a.name, a.value)
		label, _ := s.namer.Build(shadowedPrefix + a.name) // the name has letters
		added = append(added, label)
	}
	if isDelta {
		attributes.PutStr(temporality.Label, temporality.Delta)
		added = append(added, temporality.Label)
	}
	if len(added) > 0 && s.Renames {
		s.added = append(s.added, make([][]string, s.points-len(s.added))...)
		s.added[s.points-1] = added
	}
}

// compare returns the resource's labels that a data point has itself, and the attributes that need another name.
func (s *sources) compare(attributes pcommon.Map) (own map[string]bool, hidden []*sourceAttribute) {
	if len(s.current) == 0 {
		return nil, nil
	}
	for name, value := range attributes.All() {
		a := s.current[name]
		if a == nil || value.AsString() == "" {
			continue
		}
		if own == nil {
			own = map[string]bool{}
		}
		own[a.label] = true
		if value.AsString() != a.value {
			hidden = append(hidden, a)
		}
	}
	if s.split != nil && !own[s.split.label] {
		hidden = append(hidden, s.split)
	}
	return own, hidden
}
