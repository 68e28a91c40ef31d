package otlp

import (
	"slices"
	"strings"

	"github.com/prometheus/otlptranslator"
	"go.opentelemetry.io/collector/pdata/pcommon"
)

// distinguishing lists the attributes of OpenTelemetry's semantic conventions by which resources of
// the same service usually differ.
var distinguishing = []string{
	"host.name", "host.id", "process.pid", "container.name", "container.id", "faas.instance", "aws.ecs.task.arn",
	"k8s.cluster.name", "k8s.node.name", "k8s.namespace.name", "k8s.pod.name", "k8s.pod.uid", "k8s.container.name", "k8s.volume.name",
	"k8s.deployment.name", "k8s.replicaset.name", "k8s.statefulset.name", "k8s.daemonset.name", "k8s.job.name", "k8s.cronjob.name",
	"k8s.replicationcontroller.name", "k8s.hpa.name", "k8s.resourcequota.name", "faas.name", "cloud.account.id", "cloud.region",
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
	// added has the labels that some series has only because of Promoted.Sources.
	added map[string]bool

	// current has the chosen attributes of the last resource, by their own names and by the names of their labels.
	current map[string]*sourceAttribute
	points  int
}

type sourceAttribute struct {
	name, label, value string
	copies             int // data points that have the label themselves
}

// resource chooses the attributes of the next resource.
func (s *sources) resource(attributes pcommon.Map) {
	s.of = append(s.of, nil)
	s.points = 0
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
		if err != nil || label == s.SplitLabel || value.AsString() == "" {
			continue
		}
		a := &sourceAttribute{name: name, label: label, value: value.AsString()}
		s.current[name] = a
		s.current[label] = a
		*names = append(*names, name)
	}
}

// point keeps the resource's attributes that a data point's own would hide.
func (s *sources) point(attributes pcommon.Map) {
	if len(s.current) == 0 {
		return
	}
	s.points++
	var hidden []*sourceAttribute
	for name, value := range attributes.All() {
		a := s.current[name]
		if a == nil || value.AsString() == "" {
			continue
		}
		a.copies++
		if value.AsString() != a.value {
			hidden = append(hidden, a)
		}
	}
	for _, a := range hidden {
		attributes.PutStr(shadowedPrefix+a.name, a.value)
		label, _ := s.namer.Build(shadowedPrefix + a.name) // the name has letters
		s.added[label] = true
	}
}

// endResource records the labels that the last resource adds to its data points.
func (s *sources) endResource() {
	for _, a := range s.current {
		if a.copies < s.points && !slices.Contains(s.Attributes, a.name) {
			s.added[a.label] = true
		}
	}
}
