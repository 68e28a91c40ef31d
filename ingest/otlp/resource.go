package otlp

import (
	"slices"
	"strings"

	"go.opentelemetry.io/collector/pdata/pcommon"
)

// distinguishing lists the attributes of OpenTelemetry's semantic conventions by which resources of
// the same service usually differ.
var distinguishing = [...]string{
	"host.name", "host.id", "process.pid", "container.name", "container.id", "faas.instance", "aws.ecs.task.arn",
	"k8s.cluster.name", "k8s.node.name", "k8s.namespace.name", "k8s.pod.name", "k8s.pod.uid", "k8s.container.name", "k8s.volume.name",
	"k8s.deployment.name", "k8s.replicaset.name", "k8s.statefulset.name", "k8s.daemonset.name", "k8s.job.name", "k8s.cronjob.name",
}

// distinguishingLabels holds the label name of each distinguishing attribute.
var distinguishingLabels = func() map[string]string {
	labels := map[string]string{}
	for _, name := range distinguishing {
		labels[name] = strings.ReplaceAll(name, ".", "_")
	}
	return labels
}()

// collisionCheck finds the attributes that tell resources apart but do not become labels, so that
// different resources write to the same series. It looks at one resource at a time, because the
// resources that collide usually arrive in different requests and at different nodes.
type collisionCheck struct {
	promoted []string
	// pending holds the current resource's distinguishing attributes as long as they become
	// labels of each of its data points.
	pending []attribute
	// The results for the request, without duplicates; see Points.
	unpromoted, overridden []string
}

type attribute struct {
	name, value string
	promoted    bool
}

// resource begins the check of a resource.
func (c *collisionCheck) resource(attributes pcommon.Map) {
	c.pending = c.pending[:0]
	if id, ok := attributes.Get("service.instance.id"); ok && !isEmpty(id) {
		return
	}
	for _, name := range distinguishing {
		if value, ok := attributes.Get(name); ok && !isEmpty(value) && !slices.Contains(c.overridden, name) && !slices.Contains(c.unpromoted, name) {
			c.pending = append(c.pending, attribute{name, value.AsString(), slices.Contains(c.promoted, name)})
		}
	}
}

// point checks a data point of the current resource. A collector may have copied the resource's
// attributes to its data points, which keeps the series apart as promotion does.
func (c *collisionCheck) point(p dataPoint) {
	if len(c.pending) == 0 {
		return
	}
	attributes := p.Attributes()
	c.pending = slices.DeleteFunc(c.pending, func(a attribute) bool {
		own, ok := attributes.Get(a.name)
		if !ok {
			own, ok = attributes.Get(distinguishingLabels[a.name])
		}
		switch {
		case ok && own.AsString() == a.value, !ok && a.promoted:
			return false
		case a.promoted:
			c.overridden = append(c.overridden, a.name)
		default:
			c.unpromoted = append(c.unpromoted, a.name)
		}
		return true
	})
}

// isEmpty reports whether an attribute's value results in no label.
func isEmpty(v pcommon.Value) bool {
	return v.Type() == pcommon.ValueTypeEmpty || v.Type() == pcommon.ValueTypeStr && v.Str() == ""
}
