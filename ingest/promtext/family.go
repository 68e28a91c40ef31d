package promtext

import (
	"strings"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"

	"github.com/muster-metrics/muster/ingest/wire"
)

// family collects the HELP, TYPE and UNIT lines of the current metric family. Its metadata goes to
// the tenants of the samples that follow.
type family struct {
	name, help, unit string
	kind             model.MetricType
	isDescribed      bool   // whether the batch has the metadata for tenant
	tenant           string // value of the split label in the family's last sample
	defaultTenant    string // value of the split label for a family without samples
}

// suffixes lists the endings by which the name of a series can differ from the name of its family.
var suffixes = map[string]bool{
	"": true, "_total": true, "_created": true, "_bucket": true, "_count": true, "_sum": true, "_gcount": true, "_gsum": true, "_info": true,
}

// open makes the named family the current family, and finishes the previous family.
func (f *family) open(layout *wire.Layout, name []byte) error {
	if string(name) == f.name {
		return nil
	}
	if err := f.finish(layout); err != nil {
		return err
	}
	*f = family{name: string(name), defaultTenant: f.defaultTenant}
	return nil
}

// describeFor adds the metadata for the tenant of a series, if the series belongs to the family.
func (f *family) describeFor(layout *wire.Layout, ls labels.Labels) error {
	suffix, hasPrefix := strings.CutPrefix(ls.Get(model.MetricNameLabel), f.name)
	if f.name == "" || !hasPrefix || !suffixes[suffix] {
		return nil
	}
	tenant := layout.TenantOf(ls)
	if f.isDescribed && tenant == f.tenant {
		return nil
	}
	f.isDescribed = true
	f.tenant = tenant
	return layout.Describe(tenant, f.name, string(f.kind), f.help, f.unit)
}

// finish adds the metadata of a family that no sample has followed.
func (f *family) finish(layout *wire.Layout) error {
	if f.name == "" || f.isDescribed {
		return nil
	}
	return layout.Describe(f.defaultTenant, f.name, string(f.kind), f.help, f.unit)
}
